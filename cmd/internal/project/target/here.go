// This file finds the project of the working directory.

package target

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/project/projectfiles"
	"github.com/cluster/cluster/server/api"
)

// ErrNoProjectHere means that no name was given, and the working directory has no project.
var ErrNoProjectHere = errors.New("this directory has no project: give a name, which `cluster ps -all` lists")

// Here resolves a service or a container of the working directory's project.
func Here(c *cli.Context, client *api.Client, name string) (*Target, error) {
	r, err := NewResolver(c, client)
	if err != nil {
		return nil, err
	}
	return r.here(name)
}

// here resolves a name in the working directory's project.
func (r *Resolver) here(name string) (*Target, error) {
	local, findErr := projectfiles.Find(nil, r.c.App.Getenv)
	dir, err := os.Getwd()
	if err != nil {
		return nil, ErrNoProjectHere
	}
	project := projectfiles.NameOfDirectory(dir)
	if findErr == nil {
		project, dir = local.Identify(r.c.Ctx())
	}
	if findErr != nil || !r.hasProject(project) {
		found, err := choose(r.deployedFrom(dir), project, r.namespace)
		switch {
		case err != nil:
			return nil, err
		case found == nil && findErr != nil:
			return nil, ErrNoProjectHere
		case found == nil && r.engineName(project) == "":
			return nil, &MissingError{r.namespace, project, name,
				cluster.Errorf(cluster.CodeNotFound, "this directory's project %q is not deployed in namespace %q: deploy it with `cluster up`", project, r.namespace)}
		case found != nil && found.Namespace != r.namespace: // manifests can name their namespace
			if r, err = newResolver(r.c, r.client, found.Namespace); err != nil {
				return nil, err
			}
		}
	}
	t, err := r.inProject(project, name)
	if err == nil {
		t.Dir = dir
	}
	return t, err
}

// deployedFrom returns the projects that were deployed from a directory, or from a generic one in it,
// such as k8s. It searches all namespaces unless the user has chosen one.
func (r *Resolver) deployedFrom(dir string) []api.ProjectSummary {
	all, _, _ := r.client.Projects(r.c.Ctx(), api.Query{Namespace: r.c.Namespace(cluster.AllNamespaces)}) // without them, only the name counts
	return slices.DeleteFunc(all, func(p api.ProjectSummary) bool {
		return p.Source != api.SourceCLI || !IsFrom(p.Location, dir)
	})
}

// IsFrom reports whether a deployment's location is the directory, or a generic one in it.
func IsFrom(location, dir string) bool {
	return location == dir || strings.HasPrefix(location, dir+string(filepath.Separator)) && projectfiles.NameOfDirectory(location) == projectfiles.NameOfDirectory(dir)
}

// choose returns the directory's project among those that were deployed from it, or nil. A copy under
// another name is never chosen, because `cluster up` would not deploy that.
func choose(deployed []api.ProjectSummary, name, namespace string) (*api.ProjectSummary, error) {
	named := slices.DeleteFunc(slices.Clone(deployed), func(p api.ProjectSummary) bool { return p.Name != name })
	if i := slices.IndexFunc(named, func(p api.ProjectSummary) bool { return p.Namespace == namespace }); i >= 0 {
		return &named[i], nil
	}
	switch {
	case len(named) == 1:
		return &named[0], nil
	case len(deployed) == 0:
		return nil, nil
	}
	var choices []string
	for _, p := range deployed {
		choice := "-p " + p.Name
		if p.Namespace != namespace {
			choice += " -namespace " + p.Namespace
		}
		choices = append(choices, choice)
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "this directory was deployed under another name or namespace: add %s", strings.Join(choices, ", or "))
}
