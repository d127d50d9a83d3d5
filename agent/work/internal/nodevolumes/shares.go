// This file routes tasks and operations on a shared volume to its share.

package nodevolumes

import (
	"context"
	"slices"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

// Shares are the shared volumes that the node uses.
type Shares interface {
	// Volumes returns those that the node knows, with their HostPath on it. It does not block.
	Volumes() []cluster.Volume
	// Lookup asks the servers for a shared volume, and reports whether Volumes now has it.
	Lookup(ctx context.Context, namespace, name string) (bool, error)
	// Use mounts and checks the volume, gets its claim, and returns its store. That lasts until release
	// or, for a task, until its allocation is gone. release fails if what a backup has read may be
	// inconsistent. The error has CodeUnavailable if the caller should wait.
	Use(ctx context.Context, id cluster.ID, use ShareUse) (store *volume.Manager, release func() error, err error)
	// Progress returns that of a move to another class, and whether this node is copying the volume.
	Progress(id cluster.ID) (cluster.VolumeProgress, bool)
}

// ShareUse is what a shared volume is needed for: a task of Alloc, or else an operation.
type ShareUse struct {
	Alloc *cluster.Allocation
	// Claim is what the operation needs.
	Claim cluster.ClaimMode
	// Cancel, which can be nil, is called if the operation must fail, whatever its system calls return.
	Cancel context.CancelCauseFunc
}

// shared returns the shared volumes that the node knows. They take precedence over local ones.
func (m *Manager) shared() []cluster.Volume {
	if m.shares == nil {
		return nil
	}
	return m.shares.Volumes()
}

func (m *Manager) isShared(id cluster.ID) bool {
	_, found := lastWithID(m.shared(), id)
	return found
}

// heldShares returns the shared volumes that this node backs up and restores.
func (m *Manager) heldShares() []cluster.Volume {
	return slices.DeleteFunc(m.shared(), func(v cluster.Volume) bool { return v.NodeID != m.host.Self().ID || v.State != cluster.VolumeReady })
}

// OpenForTask is like Find, and also finds replicated and shared volumes.
func (m *Manager) OpenForTask(ctx context.Context, a *cluster.Allocation, name string, poststop bool) (v TaskVolume, exists bool, err error) {
	if v, exists, err = m.openShared(ctx, a, name); exists {
		return v, true, err
	}
	if v, exists, err = m.openOnNode(a.Namespace(), name, poststop); exists || err != nil || m.shares == nil {
		return v, exists, err
	}
	if exists, err = m.shares.Lookup(ctx, a.Namespace(), name); !exists {
		return v, false, err
	}
	if v, exists, err = m.openShared(ctx, a, name); !exists {
		err = cluster.Errorf(cluster.CodeUnavailable, "open volume %q: its settings are being updated", name)
	}
	return v, true, err
}

func (m *Manager) openShared(ctx context.Context, a *cluster.Allocation, name string) (v TaskVolume, exists bool, err error) {
	all := m.shared()
	i := slices.IndexFunc(all, func(v cluster.Volume) bool { return v.Namespace == a.Namespace() && v.Name == name })
	if _, configured := m.host.Self().HostVolume(name); i < 0 || configured {
		return v, false, nil
	}
	store, release, err := m.shares.Use(ctx, all[i].ID, ShareUse{Alloc: a})
	if err != nil {
		return v, true, err
	}
	v.Files, v.Release = &Manager{m.sharedState, store}, func() { _ = release() } // only that of a backup can fail
	found, _, err := store.Find(a.Namespace(), name)
	if err != nil {
		v.Release()
		return v, true, cluster.Errorf(cluster.CodeUnavailable, "%w", err)
	}
	v.HostVolume, v.ReadOnlyShare = cluster.HostVolume{Name: name, Path: found.HostPath, ID: found.ID.String()}, found.Share.ReadOnly()
	return v, true, nil
}

// RunningUsers returns the allocations that request the volume, and have a running task.
func (m *Manager) RunningUsers(v cluster.Volume) (all []*cluster.Allocation) {
	for _, a := range m.volumeUsers(v) {
		if slices.ContainsFunc(a.ActiveTasks(), func(t Task) bool { return !t.Starting && a.Group().MountsPersistentVolume(t.Spec) }) {
			all = append(all, a.Allocation)
		}
	}
	return all
}

// WatchMoves has the node complete or remove the local copies of moves that have ended.
func (m *Manager) WatchMoves() { m.migrations.notify() }

// GiveAway keeps tasks off an unused local volume until its move to another class has ended.
func (m *Manager) GiveAway(id cluster.ID) (release func(), err error) {
	v, err := m.store.Volume(id)
	if err != nil {
		return nil, err
	}
	_, release, err = m.BeginPass(v, true)
	return release, err
}
