// This file finds out which volumes the cluster has given up. The node records that, so that it neither
// mounts nor backs up their data when it restarts without servers.

package nodevolumes

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// oldCopyInterval is the time between queries for a volume whose status may be about to change.
	oldCopyInterval = 2 * time.Second
	// oldCopyRefresh is the time between queries for any other volume.
	oldCopyRefresh = 5 * time.Minute
)

// Locations returns the directories of the local dynamic volumes that are not old copies. DRBD watches the
// disks of replicas.
func (m *Manager) Locations() []volume.Location {
	if m.store == nil {
		return nil
	}
	return slices.DeleteFunc(m.store.Locations(), func(l volume.Location) bool { return m.isReplicated(l.ID) })
}

// TrackOldCopies compares the node's volumes with the cluster state until ctx is done. An old copy
// becomes a volume again if the state lists it again, as after a snapshot restore.
func (m *Manager) TrackOldCopies(ctx context.Context) {
	if m.store == nil || m.migrator == nil {
		return
	}
	due := map[cluster.ID]time.Time{}
	for timeutil.Sleep(ctx, oldCopyInterval) {
		next := map[cluster.ID]time.Time{}
		for _, v := range m.store.All() {
			// A volume in doubt stays due, so it is queried once more after the doubt has ended.
			if doubt := m.isInDoubt(v); !doubt && time.Now().Before(due[v.ID]) {
				next[v.ID] = due[v.ID]
			} else if m.syncOldCopy(ctx, v) == nil && !doubt {
				next[v.ID] = time.Now().Add(oldCopyRefresh)
			}
		}
		due = next
	}
}

// isInDoubt reports whether a volume may be replaced at any moment, or an old copy is wanted again.
func (m *Manager) isInDoubt(v cluster.Volume) bool {
	if m.store.IsOldCopy(v.ID) {
		return slices.ContainsFunc(m.host.Allocs(), func(a Alloc) bool {
			return a.ClientStatus == cluster.ClientPending && a.Uses(&v)
		}) || slices.ContainsFunc(m.volumeUsers(v), func(a Alloc) bool { return !a.Terminal() })
	}
	return v.Failure(m.host.Self()) != nil ||
		slices.ContainsFunc(m.volumeUsers(v), func(a Alloc) bool { return a.ClientStatus == cluster.ClientLost })
}

func (m *Manager) syncOldCopy(ctx context.Context, v cluster.Volume) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	known, err := m.migrator.MoveVolume(ctx, m.host.Self().ID, v, cluster.VolumeLook)
	if err != nil {
		return err
	}
	return m.store.SetOldCopy(v.ID, known == nil)
}

// releaseName lets a restore target take the name of a failed volume, so that a node can replace a
// volume of its own. The servers have given that volume up, or they would not send the request.
func (m *Manager) releaseName(want cluster.Volume) error {
	if !want.IsRestoreTarget() || want.State != cluster.VolumePending || want.Move != nil {
		return nil
	}
	for _, v := range m.store.All() {
		if _, failed := m.failed.Load(v.ID); failed && v.ID != want.ID && v.Namespace == want.Namespace && v.Name == want.Name {
			if err := m.store.ReleaseName(v.ID); err != nil {
				return err
			}
		}
	}
	return nil
}

// NoteFailure records that a volume's own directory or disk has failed; see releaseName.
func (m *Manager) NoteFailure(id cluster.ID) { m.failed.Store(id, true) }
