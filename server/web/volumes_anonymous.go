// This file serves the routes of anonymous volumes, which nodes list in their registration.

package web

import (
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func listAnonymousVolumes(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.TableKey(state.Nodes), state.TableKey(state.Allocs)}, func(api.Meta) (any, error) {
		list := []api.AnonymousVolume{}
		for n := range sn.Nodes() {
			for _, v := range n.AnonymousVolumes {
				if r.canList(acl.Resource{Namespace: v.Namespace}) {
					a := sn.Alloc(v.AllocID)
					list = append(list, api.AnonymousVolume{AnonymousVolume: v, NodeID: n.ID, NodeName: n.Name, InUse: a != nil && a.Occupies(), NodeLost: !n.Alive()})
				}
			}
		}
		return list, nil
	}}, nil
}

// nodeOfAnonymousVolume finds the volume only in the request's namespace, for which the caller's rights
// were checked.
func (h *storageHandler) nodeOfAnonymousVolume(r *request) (cluster.ID, error) {
	id, err := r.pathID("anonymous volume")
	if err != nil {
		return cluster.ID{}, err
	}
	for n := range h.Core.Snapshot().Nodes() {
		for _, v := range n.AnonymousVolumes {
			if v.ID == id && v.Namespace == r.namespace {
				r.subject = auditSubject{v.Namespace, fmt.Sprintf("%s of job %s on node %s (%s)", v.Path, v.JobID, n.Name, v.ID)}
				return n.ID, nil
			}
		}
	}
	return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "anonymous volume not found in namespace %q: see `cluster volume anonymous list`", r.namespace)
}
