// This file lists the names that a shell completes.

package target

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// Completions returns candidates for a word: the services of a project, or without one all names, and
// the services of the working directory's project. namespace can be "".
func Completions(c *cli.Context, client *api.Client, namespace, project, word string) (names []string) {
	r, err := newResolver(c, client, cmp.Or(namespace, c.Namespace(cluster.DefaultNamespace)))
	if err != nil {
		return nil
	}
	if named, _, qualified := strings.Cut(word, "/"); qualified && project == "" {
		return slices.Concat(r.names(), r.namesInProject(named, word))
	}
	if project == "" {
		names = r.names()
		if t, err := r.here(""); err == nil {
			project = t.Project
		}
	}
	for _, name := range r.namesInProject(project, project+"/"+word) {
		names = append(names, strings.TrimPrefix(name, project+"/"))
	}
	return names
}

// namesInProject returns a project's services. It adds the containers of those whose name word goes
// beyond, so that a service's name still completes to a whole word.
func (r *Resolver) namesInProject(project, word string) (names []string) {
	t, err := r.inProject(project, "")
	if err != nil {
		return nil
	}
	for _, s := range t.Services {
		if names = append(names, s.Name); word == s.Name || !strings.HasPrefix(word, s.Name) {
			continue
		}
		allocs, _, _ := r.client.JobAllocations(r.c.Ctx(), s.Job.ID, false, r.query())
		for _, a := range rollout.Latest(s.Job, allocs) {
			names = append(names, a.Container(s.Task))
		}
	}
	return names
}
