// This file lists the everyday commands, which work alike for projects of all formats, and has what
// they share.

package projectcmd

import (
	"cmp"
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/project/projectcli"
	"github.com/cluster/cluster/cmd/internal/project/target"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/deploy"
	"github.com/cluster/cluster/server/api"
)

// Others has what the everyday commands need of other command groups.
type Others struct {
	// Stop, Logs and Exec are `job stop`, `alloc logs` and `alloc exec`. The everyday commands of those
	// names have all their flags, and run them for whatever they resolve.
	Stop, Logs, Exec cli.Spec
	// ComposeUp and KubeApply are the commands that `up` runs.
	ComposeUp, KubeApply *cli.Command
}

// Everyday returns the top-level commands for applications.
func Everyday(app *cli.App, others Others) []*cli.Command {
	return []*cli.Command{everydayUp(app, others), everydayPS(app), everydayLogs(app, others.Logs), everydayExec(app, others.Exec), everydayWhy(app),
		everydayRestart(app), everydayStop(app, others.Stop), everydayStart(app), everydayRollback(app), everydayDown(app)}
}

// selection is one command's connection to what a name selects.
type selection struct {
	*session
	*target.Target
	progress *projectcli.Progress
}

func newSelection(c *cli.Context, client *api.Client, t *target.Target) *selection {
	s := &session{Context: c, client: client, name: cmp.Or(t.Project, t.Name), namespace: t.Namespace, printed: map[string]bool{}}
	return &selection{session: s, Target: t, progress: projectcli.NewProgress(c)}
}

// newEverydayCommand returns a command whose optional first argument is a name.
func newEverydayCommand(app *cli.App, spec cli.Spec, run func(*selection) error) *cli.Command {
	if spec.Args == "" {
		spec.Args, spec.MaxArgs = "[NAME]", 1
	}
	spec.Flags = append(spec.Flags, target.ProjectFlag())
	spec.RunWithClient = func(c *cli.Context, client *api.Client) error {
		t, err := target.ResolveArgument(c, client)
		if err != nil {
			return err
		}
		return run(newSelection(c, client, t))
	}
	return app.NewCommand(spec)
}

// commandFor returns an everyday command line for a name.
func (s *selection) commandFor(verb, name string) string {
	return s.Target.Command(s.Context, verb, name)
}

// jobs returns the selected jobs that match, each once.
func (s *selection) jobs(matches func(*cluster.Job) bool) (ids []string) {
	for _, service := range s.Services {
		if matches(service.Job) {
			ids = lists.AppendUnique(ids, service.Job.ID)
		}
	}
	return ids
}

func anyJob(*cluster.Job) bool { return true }

// checkOneFormat refuses to change manifests together with other files that have the same project name.
// They are separate deployments.
func (s *selection) checkOneFormat() error {
	if s.Project == "" || len(s.jobs(func(job *cluster.Job) bool { return job.Meta[project.MetaProject] != s.EngineName })) == 0 {
		return nil
	}
	return fmt.Errorf("project %q has both manifests and other files, so nothing was changed: name a service, or use `cluster compose -p %[1]s` or `cluster kube -p %[1]s`", s.Project)
}

// engine returns the engine of the selected jobs. It has their dependencies if the caller may read those.
func (s *selection) engine() (*deploy.Engine, error) {
	if err := s.checkOneFormat(); err != nil {
		return nil, err
	}
	name := s.EngineName
	engine := deploy.New(deploy.Config{Name: name, Namespace: s.namespace, Client: s.client, Holder: projectcli.LockHolder(s.Context), OnEvent: s.progress.PrintEvent})
	if name != "" {
		if err := engine.Load(s.Ctx()); cluster.CodeOf(err) != cluster.CodeForbidden {
			return engine, err
		}
	}
	return engine, engine.LoadJobs(s.Ctx())
}

// explain completes an error of the engine.
func (s *selection) explain(err error) error {
	return projectcli.Explain(s.Context, s.client, cluster.JobKey{Namespace: s.namespace, ID: s.name}, err)
}

// otherOrigin returns the directory that the project was deployed from, if the project was not named and
// the working directory is another. Then two projects may have the same name.
func (s *selection) otherOrigin() string {
	if s.Dir == "" {
		return ""
	}
	p, err := s.project()
	if err != nil || p.Source != api.SourceCLI || p.Location == "" || target.IsFrom(p.Location, s.Dir) {
		return ""
	}
	return p.Location
}

// confirmUnnamed asks before a command changes a project that was not named: always, or else only if
// it comes from another directory.
func (s *selection) confirmUnnamed(verb string, always bool) error {
	if origin := s.otherOrigin(); origin != "" {
		return projectcli.Ask(s.Context, fmt.Sprintf("%s %s, which was deployed from another directory, %s?", verb, s.Name, origin))
	}
	if s.Dir == "" || !always || !s.IsProject() {
		return nil
	}
	return projectcli.Ask(s.Context, fmt.Sprintf("%s project %q?", verb, s.Project))
}

// resolveUnlessAlloc resolves the first argument of `logs` or `exec`. It returns no target for the ID
// prefix of an allocation, which takes precedence over names.
func resolveUnlessAlloc(c *cli.Context, client *api.Client) (*target.Target, error) {
	name := c.Args().First()
	if c.IsSet("project") || c.NArg() == 0 {
		return target.ResolveArgument(c, client)
	}
	id, allocErr := resolve.AllocPrefix(c, client, name)
	if allocErr == nil && len(name) >= len(id.Short()) {
		return nil, nil
	}
	t, err := target.ResolveArgument(c, client)
	switch code := cluster.CodeOf(allocErr); {
	case allocErr == nil && err == nil:
		explicit := t.Name
		if explicit == name {
			explicit = "-p " + name
		}
		if t.Project != "" {
			c.Out.Warn("%q is the start of the ID %s, so that container is used: for the service or project of that name, use %s", name, id.Short(), explicit)
		}
		return nil, nil
	case allocErr == nil:
		return nil, nil
	case err != nil && code != cluster.CodeInvalid && code != cluster.CodeNotFound: // such as an ambiguous prefix
		return nil, allocErr
	}
	return t, err
}
