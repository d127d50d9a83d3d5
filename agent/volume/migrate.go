package volume

import (
	"context"
	"fmt"
	"io"
	"reflect"

	"github.com/cluster/cluster/cluster"
)

// This file implements volume migration between nodes. The metadata on both nodes records the
// current step; see cluster.VolumeMove.
//
// The destination creates the volume with Coming set and applies sync streams to it. No task can
// use it yet. Before the final stream the source sets Given, after which no task can use the volume
// there. Both nodes then follow the outcome in the cluster state: the destination with
// [Manager.CompleteMoveIn] or [Manager.AbortMoveIn], and the source with [Manager.CompleteMoveOut]
// or [Manager.AbortMoveOut].

// Receive applies a sync stream from the source node to an incoming volume.
func (m *Manager) Receive(ctx context.Context, id cluster.ID, from io.Reader) (Sum, error) {
	r, err := m.lookup(id)
	if err != nil {
		return Sum{}, err
	}
	if !r.Coming {
		return Sum{}, cluster.Errorf(cluster.CodeRejected, "receive volume %q: it is already on this node", r.Volume.Name)
	}
	copied, sum, err := ApplySync(ctx, from, r.Volume.HostPath, r.Copy)
	if err != nil {
		return Sum{}, fmt.Errorf("receive volume %q: %w", r.Volume.Name, err)
	}
	return sum, m.updateMetadata(id, func(r *volumeMeta) { r.Copy = copied })
}

// SyncedCopyID returns the ID of the copy that an incoming volume holds, which is the base for the
// next sync stream.
func (m *Manager) SyncedCopyID(id cluster.ID) string {
	r, _ := m.lookup(id) // a missing volume has no copy
	return r.Copy
}

// CompleteMoveIn makes an incoming volume available to tasks. Call it once the volume is complete
// and the cluster state records the move.
func (m *Manager) CompleteMoveIn(id cluster.ID) error {
	return m.updateMetadata(id, func(r *volumeMeta) { r.Coming, r.Copy = false, "" })
}

// BeginMoveOut marks a volume as migrating away, before its final sync. Tasks on this node can no
// longer use it.
func (m *Manager) BeginMoveOut(id cluster.ID) error {
	return m.updateMetadata(id, func(r *volumeMeta) { r.Given = true })
}

// AbortMoveOut aborts an outgoing migration and makes the volume available to tasks again.
func (m *Manager) AbortMoveOut(id cluster.ID) error {
	return m.updateMetadata(id, func(r *volumeMeta) { r.Given = false })
}

// CompleteMoveOut removes the local data of a volume that has migrated away.
func (m *Manager) CompleteMoveOut(id cluster.ID) error {
	return m.removeIf(id, func(r volumeMeta) bool { return r.Given })
}

// AbortMoveIn aborts an incoming migration and removes the data received so far.
func (m *Manager) AbortMoveIn(id cluster.ID) error {
	return m.removeIf(id, func(r volumeMeta) bool { return r.Coming })
}

// Migrating returns the volumes that are migrating to this node and those that are migrating away.
func (m *Manager) Migrating() (incoming, outgoing []cluster.Volume) {
	for _, v := range m.All() {
		switch r, _ := m.lookup(v.ID); {
		case r.Coming:
			incoming = append(incoming, v)
		case r.Given:
			outgoing = append(outgoing, v)
		}
	}
	return incoming, outgoing
}

func (m *Manager) lookup(id cluster.ID) (volumeMeta, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, ok := m.volumes[id]
	if !ok {
		return r, cluster.Errorf(cluster.CodeNotFound, "volume %s not found on this node", id)
	}
	return r, nil
}

// updateMetadata applies edit to a volume's state flags, on disk first and then in memory.
func (m *Manager) updateMetadata(id cluster.ID, edit func(*volumeMeta)) error {
	m.changeMu.Lock()
	defer m.changeMu.Unlock()
	r, ok := m.volumes[id]
	if !ok {
		return cluster.Errorf(cluster.CodeNotFound, "volume %s not found on this node", id)
	}
	next := r
	if edit(&next); reflect.DeepEqual(next, r) {
		return nil
	}
	if err := m.save(next); err != nil {
		return fmt.Errorf("write record of volume %q: %w", r.Volume.Name, err)
	}
	m.put(next)
	return nil
}
