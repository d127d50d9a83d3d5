// This file carries out requests about replicated volumes. Package replicas has the decisions.

package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

const (
	minReplicationVoters = 3
	// provisionWait is how long a create request waits for a replicated volume to become ready.
	provisionWait = 3 * time.Second
	// replacementWait is how long the replacement of a lost volume may take to become ready.
	replacementWait = 90 * time.Second
	// maxSwapAttempts limits the attempts of a change that races with others.
	maxSwapAttempts = 20
)

// ReplicaEdit modifies a volume that replicas.Load has returned. It can return the volumes of its
// set, to store them all.
type ReplicaEdit func(*state.Snapshot, *cluster.Volume) ([]*cluster.Volume, error)

// Edit stores an edit of the volume's newest version, and returns the volume exactly as that left it.
// requestID is as for Delete.
func (m *Manager) Edit(ctx context.Context, id cluster.ID, requestID string, edit ReplicaEdit) (Result, error) {
	for range maxSwapAttempts {
		sn := m.core.Snapshot()
		if sn.Volume(id) == nil {
			return Result{}, cluster.Errorf(cluster.CodeNotFound, "volume not found")
		}
		v := replicas.Load(sn, sn.Volume(id))
		if earlier, repeated := sn.CachedResult(requestID, time.Now().UnixNano()); repeated {
			return Result{Volume: v, Index: earlier.Index}, nil
		}
		changed, err := edit(sn, v)
		if err != nil {
			return Result{}, err
		}
		if changed == nil {
			changed = []*cluster.Volume{v}
		}
		index, err := m.swap(ctx, sn, requestID, changed...)
		if cluster.CodeOf(err) != cluster.CodeConflict {
			v.ModifyIndex = cmp.Or(index, v.ModifyIndex)
			return Result{Volume: v, Index: v.ModifyIndex}, err
		}
	}
	return Result{}, cluster.Errorf(cluster.CodeUnavailable, "too many concurrent updates of the volume: try again")
}

// swap stores volumes that were derived from sn. The index is 0 if nothing had to change.
func (m *Manager) swap(ctx context.Context, sn *state.Snapshot, requestID string, changed ...*cluster.Volume) (index uint64, err error) {
	command := replicas.Command(sn, changed, time.Now(), newID)
	if command == nil {
		return 0, nil
	}
	command.RequestID = requestID
	result, err := m.core.Apply(ctx, command)
	return result.Index, err
}

// serverSet is the part of a Core that has Raft peers.
type serverSet interface {
	CheckSupported(state.Kind) error
	RaftServers() (*api.RaftServers, error)
}

// CheckReplication returns an error unless the servers can arbitrate a new replicated volume.
func (m *Manager) CheckReplication() error {
	servers, ok := m.core.(serverSet)
	if !ok {
		return nil
	}
	if err := servers.CheckSupported(state.KindSwapVolumes); err != nil {
		return err
	}
	peers, err := servers.RaftServers()
	if err != nil {
		return err
	}
	if voters := slices.DeleteFunc(peers.Servers, func(p api.RaftServer) bool { return !p.Voter }); len(voters) < minReplicationVoters {
		return cluster.Errorf(cluster.CodeRejected, "replication needs three voting servers to fail over, and the cluster has %d: "+
			"add servers with `cluster join-token server`", len(voters))
	}
	return nil
}

// concernsReplication reports whether a create request is for a volume that is or becomes replicated.
func concernsReplication(sn *state.Snapshot, want *cluster.Volume) bool {
	v := findExistingVolume(want, slices.Collect(sn.Volumes(want.Namespace)))
	return v != nil && v.Replication != nil || want.ReplicationSpec != nil && want.ReplicationSpec.Replicas > 1
}

// provisionReplicated implements Provision. The volume can still be pending when it returns.
func (m *Manager) provisionReplicated(ctx context.Context, want *cluster.Volume, onUpdate func()) (Result, error) {
	id, err := m.requestReplicated(ctx, want, onUpdate)
	if err != nil {
		return Result{}, fmt.Errorf("create volume %q: %w", want.Name, err)
	}
	done, err := m.awaitReady(ctx, id, provisionWait)
	if err == nil {
		err = volumestatus.CheckConverted(want.ReplicationSpec, done.Volume)
	}
	if err != nil {
		return Result{}, err
	}
	if !want.NodeID.IsZero() && want.NodeID != done.Volume.NodeID {
		done.Warnings = []string{fmt.Sprintf("volume %q stays on node %s: use `cluster volume move`", want.Name, m.nodeName(done.Volume.NodeID))}
	}
	if why := replicas.Misplaced(m.core.Snapshot(), done.Volume); why != "" {
		done.Warnings = append(done.Warnings, fmt.Sprintf("volume %q does not follow cross_datacenter yet: %s: the secondary moves after %s "+
			"if a node can take it, or now with `cluster volume rebuild`", want.Name, why, replicas.RebuildDelay(done.Volume)))
	}
	return done, nil
}

// requestReplicated stores a new replicated volume, or the changes to an existing volume.
func (m *Manager) requestReplicated(ctx context.Context, want *cluster.Volume, onUpdate func()) (id cluster.ID, err error) {
	if want.HostPath != "" {
		return id, cluster.Errorf(cluster.CodeInvalid, "a registered host_path cannot be replicated: "+
			"omit it, and restore a backup of the directory into the new volume")
	}
	m.placementMu.Lock()
	defer m.placementMu.Unlock()
	sn := m.core.Snapshot()
	v := findExistingVolume(want, slices.Collect(sn.Volumes(want.Namespace)))
	if v == nil || v.Replication == nil {
		if err := m.CheckReplication(); err != nil {
			return id, err
		}
	}
	switch {
	case v != nil:
		return v.ID, m.reconfigure(ctx, v, want, onUpdate)
	case want.ReplicationSpec == nil || want.ReplicationSpec.Replicas == 1:
		return id, cluster.Errorf(cluster.CodeConflict, "it was deleted concurrently")
	case !want.ID.IsZero():
		return id, cluster.Errorf(cluster.CodeInvalid, "no volume has that name, ID and node: omit the ID, or use `cluster volume adopt`")
	}
	v = new(*want)
	v.ID, v.ModifyIndex, v.Move = newID(), 0, nil
	if err := cmp.Or(replicas.Place(sn, v, time.Now(), newID), checkQuota(sn, v)); err != nil {
		return id, err
	}
	_, err = m.swap(ctx, sn, "", v)
	return v.ID, err
}

// reconfigure applies a create request to an existing volume. Its nodes read the result from the state.
func (m *Manager) reconfigure(ctx context.Context, v, want *cluster.Volume, onUpdate func()) error {
	if v.State == cluster.VolumeUnavailable {
		return cluster.Errorf(cluster.CodeRejected, "volume %s has that name and is pending deletion: delete it again first", v.ID.Short())
	}
	if v.ClassMove != nil {
		return cluster.Errorf(cluster.CodeRejected, "its move to another class is not finished: try again in a moment")
	}
	sameSize := *want
	if want.RequestedCapacityMinBytes > 0 {
		sameSize.RequestedCapacityMinBytes = v.RequestedCapacityMinBytes
	}
	settings, err := planUpdate(m.core.Snapshot(), v, &sameSize)
	if err != nil {
		return cluster.Errorf(cluster.CodeInvalid, "%v", err)
	}
	onUpdate()
	done, err := m.Edit(ctx, v.ID, "", func(sn *state.Snapshot, v *cluster.Volume) ([]*cluster.Volume, error) {
		if v.Replication == nil { // the placement must obey the request
			v.Constraints = updatedVolume(v, want).Constraints
		}
		return nil, cmp.Or(replicas.Reconfigure(sn, v, want, time.Now(), newID), checkQuota(sn, v))
	})
	if err == nil && settings != nil {
		_, err = m.storeVolume(ctx, done.Volume, updatedVolume(done.Volume, want))
	}
	if err == nil && done.Volume.Replication == nil {
		m.deleteSecondaries(ctx, v)
	}
	return err
}

// awaitReady returns the volume once it is no longer pending, or after the timeout. It fails if a node
// cannot create its replica.
func (m *Manager) awaitReady(ctx context.Context, id cluster.ID, timeout time.Duration) (Result, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		sn := m.core.Snapshot()
		v := sn.Volume(id)
		if v == nil {
			return Result{}, cluster.Errorf(cluster.CodeNotFound, "volume not found")
		}
		for _, replica := range v.Replication.Stored() {
			if replica.Status.Permanent && !v.Replication.Formatted && v.Replication.Conversion == "" { // the leader cancels a conversion
				return Result{}, cluster.Errorf(cluster.CodeRejected, "create volume %q: node %s: %s; fix that, or delete the volume",
					v.Name, replicas.NodeName(sn, replica.NodeID), replica.Status.Fault)
			}
		}
		if v.State != cluster.VolumePending || ctx.Err() != nil {
			return Result{Volume: v, Index: v.ModifyIndex}, nil
		}
		m.core.Store().Wait(ctx, sn.Index(), state.VolumeKey(id))
	}
}

// deleteSecondaries has the live nodes other than the primary's delete their replicas. A replica that
// remains is listed as an old copy.
func (m *Manager) deleteSecondaries(ctx context.Context, v *cluster.Volume) {
	for _, replica := range v.Replication.Stored() {
		if n := m.core.Snapshot().Node(replica.NodeID); n == nil || !n.Alive() || n.ID == v.Holder() {
			continue
		}
		if now := m.core.Snapshot().Volume(v.ID); now != nil && now.State != cluster.VolumeUnavailable &&
			(now.NodeID == replica.NodeID || now.Move != nil || now.Replication != nil) {
			continue // the node may hold the volume's data again
		}
		there := *v
		there.NodeID = replica.NodeID
		if err := m.nodes.Delete(ctx, there.NodeID, &there); err != nil {
			m.log.Warn("cannot delete a replica; `cluster volume status` lists it as an old copy", "volume", v.Name, "node", there.NodeID, "err", err)
			continue
		}
		m.awaitRemoval(ctx, &there)
	}
}

// replaceReplicated implements Replace with a replicated replacement. If no pair of nodes can hold
// one, it changes nothing and returns the obstacle.
func (m *Manager) replaceReplicated(ctx context.Context, lost *cluster.Volume, node cluster.ID) (done Result, obstacle, err error) {
	if err := checkReplaceable(m.core.Snapshot(), lost); err != nil {
		return done, nil, err
	}
	id, obstacle := m.placeReplicatedReplacement(ctx, lost, node)
	if code := cluster.CodeOf(obstacle); code == cluster.CodeRejected {
		return done, obstacle, nil
	} else if obstacle != nil {
		return done, nil, obstacle
	}
	if err := m.abandonVolume(ctx, lost); err != nil {
		return done, nil, err
	}
	if done, err = m.awaitReady(ctx, id, replacementWait); err == nil && done.Volume.State != cluster.VolumeReady {
		err = cluster.Errorf(cluster.CodeRejected, "its replacement %s is not ready yet: "+
			"see `cluster volume status`, and restore into it when it is", id.Short())
	}
	return done, nil, err
}

// placeReplicatedReplacement stores the pending replacement, unless an earlier attempt has left one.
func (m *Manager) placeReplicatedReplacement(ctx context.Context, lost *cluster.Volume, node cluster.ID) (cluster.ID, error) {
	m.placementMu.Lock()
	defer m.placementMu.Unlock()
	sn := m.core.Snapshot()
	for v := range sn.Volumes(lost.Namespace) {
		if v.Name == lost.Name && v.ID != lost.ID && v.Replication != nil {
			return v.ID, nil
		}
	}
	v := blankReplacement(lost, node, newID())
	v.ReplicationSpec, v.BackupHistory = lost.ReplicationSpec, backups.HistoryOfReplacement(lost, time.Now())
	err := cmp.Or(m.CheckReplication(), replicas.Place(sn, &v, time.Now(), newID))
	if err == nil {
		_, err = m.swap(ctx, sn, "", &v)
	}
	return v.ID, err
}

// Rebuild replaces the volume's secondary; see replicas.Rebuild. requestID is as for Delete.
func (m *Manager) Rebuild(ctx context.Context, id, node cluster.ID, requestID string) (Result, error) {
	m.placementMu.Lock()
	defer m.placementMu.Unlock()
	return m.Edit(ctx, id, requestID, func(sn *state.Snapshot, v *cluster.Volume) ([]*cluster.Volume, error) {
		return replicas.Rebuild(sn, v, node, newID)
	})
}

// moveReplicated implements Move.
func (m *Manager) moveReplicated(ctx context.Context, v *cluster.Volume, to cluster.ID) (Result, error) {
	var set []*cluster.Volume
	done, err := m.Edit(ctx, v.ID, "", func(sn *state.Snapshot, v *cluster.Volume) (_ []*cluster.Volume, err error) {
		set, err = replicas.Move(sn, v, to)
		return set, err
	})
	if err != nil {
		return done, fmt.Errorf("move volume %q: %w", v.Name, err)
	}
	for _, other := range set {
		if other.ID != v.ID && other.Holder() != to {
			done.Warnings = append(done.Warnings, fmt.Sprintf("volume %q moves too, because they are used together", other.Name))
		}
	}
	return done, nil
}
