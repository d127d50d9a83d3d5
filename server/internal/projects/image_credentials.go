// This file finds the credentials with which a project's images are checked.

package projects

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/text/registryhost"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects/imageupdate"
	"github.com/cluster/cluster/server/internal/registries"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// withCredentials adds those of a task that runs the image, or else the namespace's login. Credentials
// that cannot be read are left out, and the check then reports the registry's refusal.
func (c *controller) withCredentials(r api.ImageCheckRequest, sn *state.Snapshot, jobs []*cluster.Job) api.ImageCheckRequest {
	for _, job := range jobs {
		for _, t := range project.Tasks(job) {
			name, _, _ := imageupdate.SplitReference(project.TaskImage(t).Reference)
			if job.Stop || t.Config["auth"] == nil || cluster.QualifyImageName(name) != r.Image {
				continue
			}
			var items map[string]string
			if v, _ := vars.Get(sn, c.Open, job.Namespace, project.VariablePath(job.ID)); v != nil {
				items = v.Items
			}
			if auth := project.TaskAuth(job.ID, t, items); auth != nil {
				r.Credentials = (*api.RegistryCredentials)(auth)
				return r
			}
		}
	}
	registry := registryhost.OfImage(r.Image)
	if r.Credentials, _ = registries.Credentials(sn, c.Sealer, r.Namespace, registry); r.Credentials != nil {
		r.LoginRegistry = registry
	}
	return r
}

// preferLoginNodes returns the nodes that use a request's credentials. If all are too old, it removes
// the credentials instead.
func preferLoginNodes(nodes []*cluster.Node, r *api.ImageCheckRequest) []*cluster.Node {
	able := slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool { return !registries.Supports(n) })
	if r.Credentials != nil && len(able) > 0 {
		return able
	}
	r.Credentials, r.LoginRegistry = nil, ""
	return nodes
}
