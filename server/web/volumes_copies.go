// This file implements the routes for old copies of volumes.

package web

import (
	"cmp"
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

func listOldCopies(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.TableKey(state.Volumes), state.TableKey(state.Nodes)}, func(api.Meta) (any, error) {
		list := []cluster.VolumeCopy{}
		for n := range sn.Nodes() {
			for _, c := range volumes.OldCopies(sn, n) {
				if n.Alive() && r.canList(acl.Resource{Namespace: c.Namespace}) {
					list = append(list, c)
				}
			}
		}
		return list, nil
	}}, nil
}

// requestedOldCopy is the old copy that the route names, as the volume that its node knows. It must
// be in the request's namespace, for which the caller's rights were checked.
func (h *storageHandler) requestedOldCopy(r *request) (*cluster.Volume, error) {
	id, err := r.pathID("old copy")
	if err != nil {
		return nil, err
	}
	sn, node := h.Core.Snapshot(), r.query.Get("node_id")
	for n := range sn.Nodes() {
		for _, c := range volumes.OldCopies(sn, n) {
			if c.ID == id && c.Namespace == r.namespace && n.Alive() && (node == "" || node == n.ID.String()) {
				r.auditObject(c.Namespace, fmt.Sprintf("%s (%s)", c.Name, c.ID))
				return &cluster.Volume{ID: cmp.Or(c.FormerReplicaOf, c.ID), Namespace: c.Namespace, Name: c.Name, NodeID: n.ID, NodePool: n.NodePool, State: cluster.VolumeReady}, nil
			}
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "old copy not found: no live node has one with that ID in namespace %q", r.namespace)
}

func (h *storageHandler) deleteOldCopy(r *request) (writeResult, error) {
	if result, before := h.cachedResult(r); before {
		return writeResult{value: struct{}{}, index: result.Index}, nil
	}
	v, err := h.requestedOldCopy(r)
	if err != nil {
		return writeResult{}, err
	}
	index, err := h.volumes.DeleteOldCopy(r.Context(), v, r.requestID())
	return writeResult{value: struct{}{}, index: index}, err
}

func (h *storageHandler) adoptOldCopy(r *request) (writeResult, error) {
	if result, before := h.cachedResult(r); before {
		v, err := h.requestedVolume(r)
		return writeResult{value: api.VolumeResponse{Volume: v}, index: result.Index}, err
	}
	old, err := h.requestedOldCopy(r)
	if err != nil {
		return writeResult{}, err
	}
	name := cmp.Or(r.query.Get("name"), old.Name)
	return volumeResult(h.volumes.Adopt(r.Context(), old, name, r.requestID()))
}
