// This file authorizes requests that act in a container as another user than the task's.

package web

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// anyUserRoutes can act as root in a container.
var anyUserRoutes = []api.Route{api.AllocCommandAs, api.AllocCopyFrom, api.AllocCopyTo, api.AllocContainerPath}

// authorizeAnyUser requires the rights that changing the task's user in the job would need.
func (h *apiHandler) authorizeAnyUser(r *request, sn *state.Snapshot, job *cluster.Job) error {
	if err := h.authorize(r, sn); err != nil {
		return err
	}
	if job.HostAccess == cluster.HostAccessApproved {
		return h.requireCapability(r, api.WriteOperator, acl.Resource{})
	}
	return h.requireCapability(r, api.SubmitJob, r.resource(sn))
}
