// This file implements the route that deletes a service registration.

package web

import (
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// deleteService deregisters one instance of a service, and leaves its allocation running. As in Nomad,
// the ID alone selects the registration.
func (h *apiHandler) deleteService(r *request) (writeResult, error) {
	if result, repeated := h.cachedResult(r); repeated {
		return writeResult{index: result.Index}, nil
	}
	_, id, _ := strings.Cut(r.arg, "/") // the ID has the name of a group, which can contain slashes
	sn := h.Core.Snapshot()
	notFound := cluster.Errorf(cluster.CodeNotFound, "service registration not found: `cluster service info -json NAME` lists the IDs")
	alloc := sn.Alloc(cluster.RegistrationAlloc(id))
	if alloc == nil || alloc.Namespace() != r.namespace {
		return writeResult{}, notFound
	}
	if resource := (acl.Resource{Namespace: r.namespace, Job: alloc.JobID()}); !r.authorizer.May(api.DeleteServiceRegistration, resource) {
		if err := h.requireCapability(r, api.SubmitJob, resource); err != nil {
			return writeResult{}, err
		}
	}
	node := sn.Node(alloc.NodeID)
	number, found := alloc.FindRegistration(node, id)
	if !found {
		return writeResult{}, notFound
	}
	if node != nil && node.Attributes[cluster.AttributeDeregister] == "" {
		return writeResult{}, cluster.Errorf(cluster.CodeInvalid, "delete service registration: node %s runs an older version, which would keep it in DNS: upgrade the node, or use `cluster alloc stop %s`", node.Name, alloc.ID.Short())
	}
	result, err := h.Core.Apply(r.Context(), &state.DeregisterService{
		At: time.Now().UnixNano(), RequestID: r.requestID(), Alloc: alloc.ID, JobVersion: alloc.Job.Version, Service: uint8(number),
	})
	return writeResult{index: result.Index}, err
}
