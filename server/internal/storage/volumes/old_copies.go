// This file handles old copies: volumes on a node's disk that the state does not list.

package volumes

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// OldCopies are the volumes on the node's disk that the state does not have.
func OldCopies(sn *state.Snapshot, n *cluster.Node) []cluster.VolumeCopy {
	if n == nil {
		return nil
	}
	var copies []cluster.VolumeCopy
	for _, c := range n.VolumeCopies() {
		if old, isOld := replicas.OldCopy(sn, c); isOld {
			copies = append(copies, old)
		}
	}
	return copies
}

// blockingCopy is the old copy that may keep the node from having v, because it has the same name.
func blockingCopy(sn *state.Snapshot, n *cluster.Node, v *cluster.Volume) (cluster.VolumeCopy, bool) {
	for _, c := range OldCopies(sn, n) {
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
func oldCopyConflict(sn *state.Snapshot, denial error, node cluster.ID, v *cluster.Volume) error {
	n := sn.Node(node)
	c, blocked := blockingCopy(sn, n, v)
	if !blocked || cluster.CodeOf(denial) != cluster.CodeConflict {
		return nil
	}
	return cluster.Errorf(cluster.CodeRejected, "node %s has an old copy of volume %q, %s: delete it with `cluster volume delete %[4]s`, or keep it with `cluster volume adopt %[4]s`",
		n.Name, c.Name, c.ID, c.ID.Short())
}

// DeleteOldCopy has v's node delete its old copy. requestID is as for Delete.
func (m *Manager) DeleteOldCopy(ctx context.Context, v *cluster.Volume, requestID string) (index uint64, err error) {
	sn := m.core.Snapshot()
	switch live := sn.Volume(v.ID); {
	case live == nil:
	case live.Replication == nil && hasOnlyReplica(sn.Node(live.NodeID), live):
		return 0, cluster.Errorf(cluster.CodeRejected, "delete the old copy of volume %q: the volume is listed as local, but its node has "+
			"only a replica of it, so this one may be current. %s", live.Name, readoptAdvice(live))
	case live.Replication != nil && live.Replication.Has(cluster.ReplicaUnreported):
		return 0, cluster.Errorf(cluster.CodeRejected, "delete the old copy of volume %q: the cluster was restored, so this replica "+
			"may be current: wait until the volume's nodes have reported", live.Name)
	}
	if err := m.nodes.Delete(ctx, v.NodeID, v); err != nil {
		return 0, cluster.Errorf(cluster.CodeOf(err), "delete the old copy of volume %q on node %s: %w",
			v.Name, m.nodeName(v.NodeID), err)
	}
	m.awaitRemoval(ctx, v)
	// The state has nothing to change. The empty entry records the request ID and the audit note.
	result, err := m.core.Apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), RequestID: requestID})
	return result.Index, err
}

// hasOnlyReplica reports whether the node, which can be nil, has a replica in place of the local volume's
// directory. A node that has both reports the directory's path.
func hasOnlyReplica(n *cluster.Node, v *cluster.Volume) bool {
	return n != nil && slices.ContainsFunc(n.VolumeCopies(), func(c cluster.VolumeCopy) bool {
		return c.ID == v.ID && c.Replica && c.HostPath != v.HostPath
	})
}

// readoptAdvice explains how to recover a volume that is listed as local, although its data is in replicas.
// A deletion without force would erase the replica on the volume's node.
func readoptAdvice(v *cluster.Volume) string {
	return fmt.Sprintf("If you restored a snapshot from before its conversion, the replicas have the data: stop its jobs, "+
		"run `cluster volume delete -force %s`, which keeps the data only with -force, and then `cluster volume adopt -node NODE %[1]s`", v.ID)
}

// checkAdopt returns an error if an old copy cannot become a volume with that name.
func checkAdopt(sn *state.Snapshot, old *cluster.Volume, name string) error {
	if err := (&cluster.Volume{Name: name}).Validate(); err != nil {
		return err
	}
	if live := sn.Volume(old.ID); live != nil && live.Replication == nil {
		return cluster.Errorf(cluster.CodeRejected, "adopt old copy: it is a former replica of volume %q, which is listed as local. %s",
			old.Name, readoptAdvice(live))
	} else if live != nil {
		return cluster.Errorf(cluster.CodeRejected, "adopt old copy: it is a former replica of volume %q, which still exists: "+
			"delete the copy, or back up and delete that volume first", old.Name)
	}
	for other := range sn.Volumes(old.Namespace) {
		if other.Name == name {
			return cluster.Errorf(cluster.CodeRejected, "adopt old copy %s: volume %q exists on node %s, and jobs could start on either: "+
				"choose another name with -name, or delete that volume first", old.ID.Short(), name, replicas.NodeName(sn, other.NodeID))
		}
	}
	if sharesBackupNames(sn, old.ID, name) {
		return cluster.Errorf(cluster.CodeRejected, "adopt old copy %s: another volume has the name %q and the same short ID, "+
			"so their backups would replace each other: choose another name with -name", old.ID.Short(), name)
	}
	return nil
}

// Adopt makes an old copy a volume again, with the settings that its node has recorded. requestID
// is as for Delete.
func (m *Manager) Adopt(ctx context.Context, old *cluster.Volume, name, requestID string) (Result, error) {
	if err := checkAdopt(m.core.Snapshot(), old, name); err != nil {
		return Result{}, err
	}
	v, err := m.nodes.Create(ctx, old.NodeID, old) // a ready volume is looked up, never created
	if err == nil {
		v.ID, v.Namespace, v.Name, v.NodeID, v.NodePool = old.ID, old.Namespace, name, old.NodeID, old.NodePool
		v.State, v.Move = cluster.VolumeReady, nil
		v.Backup, v.BackupPolicy, v.BackupHistory = nil, nil, nil // these have passed to its replacement
	}
	if err == nil && v.Replication != nil {
		err = replicas.Revive(m.core.Snapshot(), v)
	} else if err == nil && name != old.Name {
		err = m.updateOnNode(ctx, v)
	}
	if err != nil {
		return Result{}, cluster.Errorf(cluster.CodeOf(err), "adopt old copy %s on node %s: %w",
			old.ID.Short(), m.nodeName(old.NodeID), err)
	}
	if v.Replication != nil {
		index, err := m.swap(ctx, m.core.Snapshot(), requestID, v)
		return Result{Volume: m.core.Snapshot().Volume(v.ID), Index: index}, err
	}
	result, err := m.core.Apply(ctx, &state.UpsertVolume{At: time.Now().UnixNano(), RequestID: requestID, Volume: v})
	return Result{Volume: m.core.Snapshot().Volume(v.ID), Index: result.Index}, err
}

// DropSuperseded runs after a snapshot restore. The snapshot may bring back a volume that has since
// been replaced by a newer one of its name. Its data stays an old copy, so that no job starts on it.
func (m *Manager) DropSuperseded(ctx context.Context, before *state.Snapshot) {
	for v := range m.core.Snapshot().Volumes(cluster.AllNamespaces) {
		if before.Volume(v.ID) != nil || !slices.ContainsFunc(slices.Collect(before.Volumes(v.Namespace)), func(newer *cluster.Volume) bool {
			return newer.Name == v.Name && newer.IsRestoreTarget() && newer.CreateTime > v.CreateTime
		}) {
			continue
		}
		if err := m.abandonVolume(ctx, v); err != nil {
			m.log.Warn("the snapshot brought back a replaced volume, and jobs may start on its old data; delete it with `cluster volume delete -force`",
				"volume", v.Name, "node", v.NodeID.String(), "err", err)
		}
	}
}
