// This file limits the token of a project's run. It has the current permissions of the project's owner, but
// only on the routes with a runAccess, and only for what belongs to the project.

package web

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
)

// runAccess is what a run's request must be about.
type runAccess int

const (
	aboutCluster   runAccess = iota + 1 // facts that any deployment needs
	aboutNamespace                      // it changes nothing, or its handler asks the guard
	aboutJob
	aboutVariable
	aboutVolume
	aboutImage
	aboutProject
)

// changesNothing reports whether a run that only plans may call the route.
func changesNothing(route api.Route) bool {
	return route.Method == http.MethodGet && route != api.ImageBuildAttach ||
		slices.Contains([]api.Route{api.JobPlan, api.JobValidate, api.IngressRoutesCheck, api.VolumeFilesList, api.ProjectRunReport}, route)
}

// authenticateRun resolves the workload identity of a task with the project driver.
func (h *handlerBase) authenticateRun(sn *state.Snapshot, alloc *cluster.Allocation) (principal, error) {
	p, run := projects.RunOf(sn, alloc)
	if run == nil {
		return principal{}, cluster.Errorf(cluster.CodeForbidden, "workload identity token rejected: the run of job %.128q has ended", alloc.JobID())
	}
	authorizer, err := projects.OwnerAuthorizer(sn, p.Key, run.Owner, h.Core.Time())
	return principal{authorizer: authorizer, name: fmt.Sprintf("project %q of %s", p.Name, run.Owner.Name), run: p.Scope(run),
		advice: fmt.Sprintf("grant it to the owner, who usually needs the permission %q, or become the owner with `%s`",
			acl.PhraseFor(api.WriteVariable), p.Command("update"))}, err
}

func (h *handlerBase) runGuard(r *request, sn *state.Snapshot) *projects.Guard {
	return &projects.Guard{Scope: r.run, Snapshot: sn, Open: h.variables.keys.Open}
}

// authorizeRun checks the request of a run, in addition to its owner's permissions.
func (h *apiHandler) authorizeRun(r *request, sn *state.Snapshot, resource acl.Resource) error {
	g, access, writes := h.runGuard(r, sn), r.endpoint.run, !changesNothing(r.route)
	switch {
	case access == 0, writes && g.ReadOnly:
		return g.Deny("may not call %s %s", r.route.Method, r.route.Path)
	case access == aboutCluster:
		return nil
	case resource.Namespace != g.Namespace || !r.route.Global && r.namespace != g.Namespace:
		return g.Deny("is limited to namespace %q", g.Namespace)
	case access == aboutJob:
		return g.JobID(resource.Job)
	case access == aboutVariable:
		return g.Variable(resource.Variable, writes)
	case access == aboutImage:
		return g.Image(r.arg, writes)
	case access == aboutProject && r.arg != g.Name:
		return g.Deny("may not report on another project")
	case access == aboutVolume:
		if id, _ := r.pathID("volume"); sn.Volume(id) != nil {
			return g.Volume(sn.Volume(id).Name, false)
		}
		return cluster.Errorf(cluster.CodeNotFound, "volume not found")
	}
	return nil
}

// admitRunJob checks a job that a run submits or plans. It does nothing for other callers.
func (h *apiHandler) admitRunJob(r *request, sn *state.Snapshot, job *cluster.Job) error {
	if r.run == nil {
		return nil
	}
	return h.runGuard(r, sn).Job(job, r.route == api.JobPlan)
}

// admitRunVolume likewise checks a volume that a run creates, registers or updates.
func (h *handlerBase) admitRunVolume(r *request, v *cluster.Volume) (err error) {
	if r.run == nil {
		return nil
	}
	sn := h.Core.Snapshot()
	switch g, old := h.runGuard(r, sn), sn.Volume(v.ID); {
	case old != nil && (old.Namespace != g.Namespace || old.Name != v.Name):
		return g.Deny("may not change volume %s", v.ID.Short())
	case r.route == api.VolumeRegister, v.Share != nil && v.Share.Type == cluster.SharePath:
		err = g.Require(api.OptInHostPaths, "volume %q is a directory of a host", v.Name)
	case r.route == api.ShareRegister:
		err = g.Require(api.OptInDriverOpts, "volume %q mounts a share", v.Name)
	case v.ReplicationSpec != nil && len(v.ReplicationSpec.Devices) > 0:
		err = g.Require(api.OptInDevices, "volume %q uses a disk of a host", v.Name)
	}
	return cmp.Or(err, h.runGuard(r, sn).Volume(v.Name, false))
}
