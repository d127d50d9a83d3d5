// This file deletes volumes.

package volumes

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// Delete deletes a volume and its data. With force, the node is not contacted and keeps the data as
// an old copy. requestID identifies retries of the request, and may be empty. projects are
// remembered with the volume's backups.
func (m *Manager) Delete(ctx context.Context, v *cluster.Volume, force bool, requestID string, projects ...string) (index uint64, err error) {
	if sn := m.core.Snapshot(); force && usersOnlyWait(sn, v) {
		if err := m.markUsersLost(ctx, sn, v); err != nil {
			return 0, err
		}
	}
	if err := checkDelete(m.core.Snapshot(), v, force); err != nil {
		return 0, err
	}
	switch {
	case force:
	case v.Share != nil:
		err = m.removeSharedData(ctx, v)
	default:
		err = m.removeVolumeData(ctx, v)
	}
	if err == nil {
		err = m.recordDeletion(ctx, v, projects)
	}
	if err != nil {
		return 0, err
	}
	result, err := m.core.Apply(ctx, &state.DeleteVolume{At: time.Now().UnixNano(), RequestID: requestID, ID: v.ID})
	return result.Index, err
}

// recordDeletion remembers where the volume's backups are. While a server is too old for that, they can be
// found only by name.
func (m *Manager) recordDeletion(ctx context.Context, v *cluster.Volume, projects []string) error {
	gate, gated := m.core.(interface{ CheckSupported(state.Kind) error })
	if gated && gate.CheckSupported(state.KindFields05) != nil {
		return nil
	}
	m.deletionMu.Lock()
	defer m.deletionMu.Unlock()
	now := time.Now()
	swaps, err := backups.RecordDeletion(m.core.Snapshot(), v, projects, now)
	if err == nil && len(swaps) > 0 {
		_, err = m.core.Apply(ctx, &state.SwapMeta{At: now.UnixNano(), Swaps: swaps})
	}
	return err
}

// checkDelete refuses to delete a volume that is in use or, without force, being moved.
func checkDelete(sn *state.Snapshot, v *cluster.Volume, force bool) error {
	for a := range sn.VolumeUsers(v) {
		advice := "stop the job first"
		if v.Lost(sn.Node(v.Holder())) {
			advice += "; " + v.LostReason(sn.Node(v.Holder())) + ", and `cluster volume status " + v.ID.Short() +
				"` shows how to restore it on another"
		}
		return cluster.Errorf(cluster.CodeRejected, "delete volume %q: allocation %s of job %q uses it: %s",
			v.Name, a.ID.Short(), a.JobID(), advice)
	}
	if move := v.ClassMove; move != nil && !force {
		if move.Active() {
			return cluster.Errorf(cluster.CodeRejected, "delete volume %q: it is moving to class %s: wait until the move is done, or cancel it", v.Name, move.Class)
		}
		return cluster.Errorf(cluster.CodeRejected, "delete volume %q: the unused copy of its last move is not removed yet: "+
			"try again, or see `cluster problems`", v.Name)
	}
	if v.Move != nil && !force {
		return cluster.Errorf(cluster.CodeRejected, "delete volume %q: it is being moved to node %s: "+
			"wait until the move is done", v.Name, replicas.NodeName(sn, v.Move.To))
	}
	return nil
}

// usersOnlyWait reports whether the volume's node is down and all its allocations wait only for the
// volume. Once marked as lost, they can start on other data.
func usersOnlyWait(sn *state.Snapshot, v *cluster.Volume) bool {
	if n := sn.Node(v.NodeID); n != nil && n.Alive() || v.Share != nil {
		return false
	}
	for a := range sn.VolumeUsers(v) {
		if !a.WaitsForVolume() { // this allocation keeps the volume in use
			return false
		}
	}
	return true
}

// markUsersLost marks the volume's allocations as lost. Their node stops them when it learns of
// that.
func (m *Manager) markUsersLost(ctx context.Context, sn *state.Snapshot, v *cluster.Volume) error {
	now := time.Now()
	command := &state.StopAllocs{At: now.UnixNano()}
	users := slices.Collect(sn.VolumeUsers(v))
	for _, a := range lastUsers(sn, v) {
		if a.ClientStatus == cluster.ClientFailed { // probably on its failed disk, so it skips its reschedule delay
			users = append(users, a)
		}
	}
	for _, a := range users {
		command.Stops = append(command.Stops, cluster.Stop{ID: a.ID, Description: "its volume " + v.Name + " was abandoned", Lost: true})
		command.Evals = append(command.Evals, a.Job.NewEval(newID(), cluster.TriggerAllocStop, now))
	}
	if len(command.Stops) == 0 {
		return nil
	}
	_, err := m.core.Apply(ctx, command)
	return err
}

// removeVolumeData marks the volume unavailable, so that nothing new starts on it, and has the node
// delete its data.
func (m *Manager) removeVolumeData(ctx context.Context, v *cluster.Volume) error {
	before := v.State
	if before != cluster.VolumeUnavailable {
		var err error
		if v, err = m.setVolumeState(ctx, v, cluster.VolumeUnavailable); err != nil {
			return err
		}
	}
	if n := m.core.Snapshot().Node(v.Holder()); v.Replication != nil && (n == nil || !n.Alive()) {
		if secondary := v.Replication.Secondary(); secondary != nil && !secondary.NodeDown {
			m.deleteSecondaries(ctx, v)
			return nil
		}
	}
	err := m.nodes.Delete(ctx, v.Holder(), v) // first, because a primary that loses its peer suspends I/O
	if err == nil {
		m.deleteSecondaries(ctx, v)
		m.awaitRemoval(ctx, v)
		return nil
	}
	if code := cluster.CodeOf(err); code != cluster.CodeUnavailable && before == cluster.VolumeReady { // the data is intact
		if _, revertErr := m.setVolumeState(ctx, v, before); revertErr != nil {
			m.log.Warn("volume "+v.Name+" is marked for deletion but was not deleted; delete it again", "err", revertErr)
		}
		return err
	}
	return cluster.Errorf(cluster.CodeOf(err), "delete volume %q: its node %s must remove the data: %w: "+
		"retry when the node is reachable, or run `cluster volume delete -force %s`, which leaves the data in place",
		v.Name, m.nodeName(v.NodeID), err, v.ID.Short())
}

// removalTimeout is how long a deletion waits for the node to report that the data is gone.
const removalTimeout = 3 * time.Second

// awaitRemoval waits until the node no longer reports the volume that it has just deleted, so that
// the caller's next listing does not show an old copy.
func (m *Manager) awaitRemoval(ctx context.Context, v *cluster.Volume) {
	ctx, cancel := context.WithTimeout(ctx, removalTimeout)
	defer cancel()
	key := state.NodeKey(v.NodeID)
	for sn, err := m.core.Snapshot(), error(nil); err == nil; sn, err = m.core.Store().Wait(ctx, sn.KeyIndex(key), key) {
		n := sn.Node(v.NodeID)
		if n == nil || !slices.ContainsFunc(n.VolumeCopies(), func(c cluster.VolumeCopy) bool { return c.ID == v.ID }) {
			return
		}
	}
}

// abandonVolume marks the volume's allocations as lost and deletes it from the state. Its node stops
// them when it returns, and keeps the data as an old copy.
func (m *Manager) abandonVolume(ctx context.Context, v *cluster.Volume) error {
	if err := m.markUsersLost(ctx, m.core.Snapshot(), v); err != nil {
		return err
	}
	_, err := m.core.Apply(ctx, &state.DeleteVolume{At: time.Now().UnixNano(), ID: v.ID})
	return err
}
