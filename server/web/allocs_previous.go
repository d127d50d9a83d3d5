// This file implements the lookup of previous allocations, for ephemeral disk migration and the start order.

package web

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// readPreviousAllocs returns the previous allocations whose data an allocation of the calling node
// may start with, followed by the others that it must wait for.
func readPreviousAllocs(r *request, sn *state.Snapshot) (readResult, error) {
	var req api.SelfPreviousAllocsRequest
	if err := decodeJSON("forebears", r.body, &req); err != nil {
		return readResult{}, err
	}
	alloc := sn.Alloc(req.Alloc)
	if alloc == nil || alloc.NodeID != r.caller.Node {
		return readResult{}, cluster.Errorf(cluster.CodeInvalid, "list previous allocations: the allocation is not on this node")
	}
	return readResult{[]state.Key{state.JobAllocsKey(alloc.Namespace(), alloc.JobID())}, func(meta api.Meta) (any, error) {
		line := cluster.PreviousAllocs(alloc, sn.Alloc, sn.Node)
		if g := alloc.Group(); g != nil && g.Recreates() {
			for _, other := range scheduler.Outdated(alloc, slices.Collect(sn.AllocsByJob(alloc.Namespace(), alloc.JobID()))) {
				awaited := cluster.NewPreviousAlloc(other, sn.Node(other.NodeID))
				awaited.Outdated = true
				line = append(line, awaited)
			}
		}
		return api.SelfPreviousAllocsResponse{Index: meta.Index, Line: line}, nil
	}}, nil
}

// migratesDataFrom reports whether an allocation on the node migrates its ephemeral disk from the
// allocation left. That is the only case in which a node may read the files of other nodes' tasks.
func migratesDataFrom(sn *state.Snapshot, node cluster.ID, left string) bool {
	id, err := cluster.ParseID(left)
	if err != nil {
		return false
	}
	for a := range sn.AllocsByNode(node) {
		if !a.Terminal() && a.Group() != nil && a.Group().EphemeralDisk.Migrate &&
			slices.ContainsFunc(cluster.PreviousAllocs(a, sn.Alloc, sn.Node), func(f cluster.PreviousAlloc) bool { return f.ID == id }) {
			return true
		}
	}
	return false
}
