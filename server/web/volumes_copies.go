// This file implements the routes for old copies of volumes.

package web

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// oldCopies are the volumes on the node's disk that the state does not have.
func oldCopies(sn *state.Snapshot, n *cluster.Node) []cluster.VolumeCopy {
	if n == nil {
		return nil
	}
	return slices.DeleteFunc(n.VolumeCopies(), func(c cluster.VolumeCopy) bool { return sn.Volume(c.ID) != nil })
}

// blockingCopy is the old copy that may keep the node from having v, because it has the same name.
func blockingCopy(sn *state.Snapshot, n *cluster.Node, v *cluster.Volume) (cluster.VolumeCopy, bool) {
	for _, c := range oldCopies(sn, n) {
		if c.Namespace == v.Namespace && c.Name == v.Name && c.ID != v.ID {
			return c, true
		}
	}
	return cluster.VolumeCopy{}, false
}

// nodesWithoutCopy are the nodes on which no old copy blocks v.
func nodesWithoutCopy(sn *state.Snapshot, v *cluster.Volume) []*cluster.Node {
	return slices.DeleteFunc(slices.Collect(sn.Nodes()), func(n *cluster.Node) bool {
		_, blocked := blockingCopy(sn, n, v)
		return blocked
	})
}

// oldCopyConflict explains a node's refusal of v if an old copy is the reason, and is nil otherwise.
// Only the node can refuse: it accepts v beside the leftover of a finished move.
func (h *apiHandler) oldCopyConflict(denial error, node cluster.ID, v *cluster.Volume) error {
	sn := h.Core.Snapshot()
	n := sn.Node(node)
	c, blocked := blockingCopy(sn, n, v)
	if !blocked || cluster.CodeOf(denial) != cluster.CodeConflict {
		return nil
	}
	return cluster.Errorf(cluster.CodeRejected, "node %s has an old copy of volume %q, %s: delete it with `cluster volume delete %[4]s`, or keep it with `cluster volume adopt %[4]s`",
		n.Name, c.Name, c.ID, c.ID.Short())
}

func listOldCopies(r *request, sn *state.Snapshot) (readResult, error) {
	return readResult{[]state.Key{state.TableKey(state.Volumes), state.TableKey(state.Nodes)}, func(api.Meta) (any, error) {
		list := []cluster.VolumeCopy{}
		for n := range sn.Nodes() {
			for _, c := range oldCopies(sn, n) {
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
func (h *apiHandler) requestedOldCopy(r *request) (*cluster.Volume, error) {
	id, err := r.pathID("old copy")
	if err != nil {
		return nil, err
	}
	sn, node := h.Core.Snapshot(), r.query.Get("node_id")
	for n := range sn.Nodes() {
		for _, c := range oldCopies(sn, n) {
			if c.ID == id && c.Namespace == r.namespace && n.Alive() && (node == "" || node == n.ID.String()) {
				r.auditObject(c.Namespace, fmt.Sprintf("%s (%s)", c.Name, c.ID))
				return &cluster.Volume{ID: c.ID, Namespace: c.Namespace, Name: c.Name, NodeID: n.ID, NodePool: n.NodePool, State: cluster.VolumeReady}, nil
			}
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "old copy not found: no live node has one with that ID in namespace %q", r.namespace)
}

func (h *apiHandler) deleteOldCopy(r *request) (writeResult, error) {
	if result, before := h.cachedResult(r); before {
		return writeResult{value: struct{}{}, index: result.Index}, nil
	}
	v, err := h.requestedOldCopy(r)
	if err != nil {
		return writeResult{}, err
	}
	if err := h.sendVolumeRequest(r.Context(), v.NodeID, http.MethodDelete, v, nil); err != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeOf(err), "delete the old copy of volume %q on node %s: %w", v.Name, h.nodeName(v.NodeID), err)
	}
	h.awaitRemoval(r.Context(), v)
	// The state has nothing to change. The empty entry records the request ID and the audit note.
	result, err := h.Core.Apply(r.Context(), &state.SwapMeta{At: time.Now().UnixNano(), RequestID: r.requestID()})
	return writeResult{value: struct{}{}, index: result.Index}, err
}

// removalTimeout is how long a deletion waits for the node to report that the data is gone.
const removalTimeout = 3 * time.Second

// awaitRemoval waits until the node no longer reports the volume that it has just deleted, so that
// the caller's next listing does not show an old copy.
func (h *apiHandler) awaitRemoval(ctx context.Context, v *cluster.Volume) {
	ctx, cancel := context.WithTimeout(ctx, removalTimeout)
	defer cancel()
	key := state.NodeKey(v.NodeID)
	for sn, err := h.Core.Snapshot(), error(nil); err == nil; sn, err = h.Core.Store().Wait(ctx, sn.KeyIndex(key), key) {
		n := sn.Node(v.NodeID)
		if n == nil || !slices.ContainsFunc(n.VolumeCopies(), func(c cluster.VolumeCopy) bool { return c.ID == v.ID }) {
			return
		}
	}
}

// adoptOldCopy makes an old copy a volume again, with the settings that its node has recorded.
func (h *apiHandler) adoptOldCopy(r *request) (writeResult, error) {
	if result, before := h.cachedResult(r); before {
		v, err := h.requestedVolume(r)
		return writeResult{value: api.VolumeResponse{Volume: v}, index: result.Index}, err
	}
	old, err := h.requestedOldCopy(r)
	if err != nil {
		return writeResult{}, err
	}
	name := cmp.Or(r.query.Get("name"), old.Name)
	if err := (&cluster.Volume{Name: name}).Validate(); err != nil {
		return writeResult{}, err
	}
	for other := range h.Core.Snapshot().Volumes(old.Namespace) {
		if other.Name == name {
			return writeResult{}, cluster.Errorf(cluster.CodeRejected, "adopt old copy %s: volume %q exists on node %s, and jobs could start on either: "+
				"choose another name with -name, or delete that volume first", old.ID.Short(), name, h.nodeName(other.NodeID))
		}
	}
	if sharesBackupNames(h.Core.Snapshot(), old.ID, name) {
		return writeResult{}, cluster.Errorf(cluster.CodeRejected, "adopt old copy %s: another volume has the name %q and the same short ID, "+
			"so their backups would replace each other: choose another name with -name", old.ID.Short(), name)
	}
	v := new(cluster.Volume)
	err = h.sendVolumeRequest(r.Context(), old.NodeID, http.MethodPut, old, v) // a ready volume is looked up, never created
	v.ID, v.Namespace, v.Name, v.NodeID, v.NodePool, v.State = old.ID, old.Namespace, name, old.NodeID, old.NodePool, cluster.VolumeReady
	v.Move, v.Backup = nil, nil
	if err == nil && name != old.Name {
		err = h.updateOnNode(r.Context(), v)
	}
	if err != nil {
		return writeResult{}, cluster.Errorf(cluster.CodeOf(err), "adopt old copy %s on node %s: %w", old.ID.Short(), h.nodeName(old.NodeID), err)
	}
	result, err := h.Core.Apply(r.Context(), &state.UpsertVolume{At: time.Now().UnixNano(), RequestID: r.requestID(), Volume: v})
	return writeResult{value: api.VolumeResponse{Volume: h.Core.Snapshot().Volume(v.ID)}, index: result.Index}, err
}

// dropSuperseded runs after a snapshot restore. The snapshot may bring back a volume that has since
// been replaced by a newer one of its name. Its data stays an old copy, so that no job starts on it.
func (h *apiHandler) dropSuperseded(ctx context.Context, before *state.Snapshot) {
	for v := range h.Core.Snapshot().Volumes(cluster.AllNamespaces) {
		if before.Volume(v.ID) != nil || !slices.ContainsFunc(slices.Collect(before.Volumes(v.Namespace)), func(newer *cluster.Volume) bool {
			return newer.Name == v.Name && newer.Parameters[contentParameter] == contentBackup && newer.CreateTime > v.CreateTime
		}) {
			continue
		}
		if err := h.abandonVolume(acl.WithAuditEntry(ctx, nil), v); err != nil {
			h.Logger.Warn("the snapshot brought back a replaced volume, and jobs may start on its old data; delete it with `cluster volume delete -force`",
				"volume", v.Name, "node", v.NodeID.String(), "err", err)
		}
	}
}
