package web

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// readPreviousAllocs tells the calling node whose data one of its instances may begin with.
func readPreviousAllocs(r *request, sn *state.Snapshot) (readResult, error) {
	var req api.SelfForebearsRequest
	if err := decodeJSON("forebears", r.body, &req); err != nil {
		return readResult{}, err
	}
	alloc := sn.Alloc(req.Alloc)
	if alloc == nil || alloc.NodeID != r.caller.Node {
		return readResult{}, cluster.Errorf(cluster.CodeInvalid, "list previous allocations: the allocation is not on this node")
	}
	return readResult{[]state.Key{state.JobAllocsKey(alloc.Namespace(), alloc.JobID())}, func(meta api.Meta) (any, error) {
		return api.SelfForebearsResponse{Index: meta.Index, Line: cluster.Forebears(alloc, sn.Alloc, sn.Node)}, nil
	}}, nil
}

// migratesDataFrom reports whether an instance of the node is to begin with what that allocation left. No node reads what others' tasks have written
// but for that.
func migratesDataFrom(sn *state.Snapshot, node cluster.ID, left string) bool {
	id, err := cluster.ParseID(left)
	if err != nil {
		return false
	}
	for a := range sn.AllocsByNode(node) {
		if !a.Terminal() && a.Group() != nil && a.Group().EphemeralDisk.Migrate &&
			slices.ContainsFunc(cluster.Forebears(a, sn.Alloc, sn.Node), func(f cluster.Forebear) bool { return f.ID == id }) {
			return true
		}
	}
	return false
}
