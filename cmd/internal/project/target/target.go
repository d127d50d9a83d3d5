// Package target resolves the names that the everyday commands take: PROJECT, PROJECT/SERVICE, a
// container such as shop/web-2, a service of the working directory's project, or a job.
//
// Names are never prefixes. They are looked up in the list of jobs, which needs no more permission than
// the commands themselves, and works with servers of any version.
package target

import (
	"errors"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

// NameHelp explains NAME in the help of a command.
const NameHelp = "NAME is PROJECT, PROJECT/SERVICE, a container such as shop/web-2, or a job. Beside a project's\n" +
	"files, or with -p, it can also be just SERVICE."

// ProjectFlag returns -p.
func ProjectFlag() cli.Flag {
	return &cli.StringFlag{Name: "project", Aliases: []string{"p"}, Usage: "use the project `PROJECT` (default: this directory's)"}
}

// Target is what a name selects.
type Target struct {
	Namespace string
	Project   string // "" for a job outside a project
	// EngineName is the project's name in the deployment engine, which differs for manifests.
	EngineName string
	// Name is the full name: PROJECT, PROJECT/SERVICE, a container's, or the job's ID.
	Name     string
	Services []Service // sorted; none if the project has settings, but no jobs
	// Container is the replica that the name selects in its only service, or "".
	Container string
	// Dir is the project's directory on this machine if the project was not named, and otherwise "".
	Dir string
}

// Service is a job, or one of the Compose services that share a job.
type Service struct {
	Name string // PROJECT/SERVICE, or the job's ID
	Job  *cluster.Job
	Task string // "" means all of the job's
}

// IsProject reports whether the target is a whole project.
func (t *Target) IsProject() bool { return t.Project != "" && t.Name == t.Project }

// Query returns the query for the target's namespace.
func (t *Target) Query() api.Query { return api.Query{Namespace: t.Namespace} }

// Selects reports whether an allocation of one of the services belongs to the target.
func (t *Target) Selects(a api.AllocListStub) bool {
	return t.Container == "" || t.SelectsContainer(a.Container(t.Services[0].Task))
}

// SelectsContainer is Selects for a container's name.
func (t *Target) SelectsContainer(name string) bool {
	return t.Container == "" || selectsContainer(t.Container, name)
}

// ErrNoContainer is the error if Selects is false for all of the service's allocations.
func (t *Target) ErrNoContainer(c *cli.Context) error {
	return cluster.Errorf(cluster.CodeNotFound, "there is no container %s: see `%s`", cli.TruncateInput(t.Name), t.Command(c, "ps", t.Services[0].Name))
}

// OnlyService returns the service of a command that needs a single one. In a project, that can also be
// the one with the project's name.
func (t *Target) OnlyService() (Service, error) {
	var names []string
	for _, s := range t.Services {
		if names = append(names, s.Name); s.Name == t.Project+"/"+t.Project {
			return s, nil
		}
	}
	switch len(names) {
	case 0:
		return Service{}, cluster.Errorf(cluster.CodeNotFound, "project %q has no services", t.Project)
	case 1:
		return t.Services[0], nil
	}
	return Service{}, cluster.Errorf(cluster.CodeInvalid, "project %q has several services: name one of %s", t.Project, strings.Join(names, ", "))
}

// Includes reports whether a task, or with "" any of the allocation's, belongs to the target. That covers
// those of launches.
func (t *Target) Includes(a api.AllocListStub, task string) bool {
	return a.Namespace == t.Namespace && t.Selects(a) && slices.ContainsFunc(t.Services, func(s Service) bool {
		return (a.JobID == s.Job.ID || s.Job.IsTemplate() && strings.HasPrefix(a.JobID, s.Job.ID+"/")) && (s.Task == "" || task == "" || s.Task == task)
	})
}

// Command returns a command line for a name in the target's namespace.
func (t *Target) Command(c *cli.Context, verb, name string) string {
	return c.NameCommand(verb, cluster.JobKey{Namespace: t.Namespace, ID: name})
}

// MissingError means that a name selects nothing now. Its logs may still exist.
type MissingError struct {
	Namespace, Project string
	Service            string // "" for the whole project
	cause              error  // has cluster.CodeNotFound
}

func (e *MissingError) Error() string { return e.cause.Error() }

// Unwrap returns the error with the code.
func (e *MissingError) Unwrap() error { return e.cause }

// IsUnknown reports whether an error of Resolve only means that the name selects nothing that the caller
// may see.
func IsUnknown(err error) bool {
	return errors.Is(err, ErrNoProjectHere) || cluster.CodeOf(err) == cluster.CodeNotFound || cluster.CodeOf(err) == cluster.CodeForbidden
}
