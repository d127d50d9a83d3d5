package volume

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
)

// This file implements volume migration between nodes. The metadata on both nodes records the
// current step; see cluster.VolumeMove.
//
// The destination creates the volume with Coming set and applies sync streams to it. No task can
// use it yet. Before the final stream the source sets Given, after which no task can use the volume
// there. Both nodes then follow the outcome in the cluster state: the destination with
// [Keeper.Arrived] or [Keeper.GiveUp], and the source with [Keeper.LetGo] or [Keeper.TakeBack].

// Receive applies a sync stream from the source node to an incoming volume.
func (m *Keeper) Receive(ctx context.Context, id cluster.ID, from io.Reader) (Sum, error) {
	r, err := m.lookup(id)
	if err != nil {
		return Sum{}, err
	}
	if !r.Coming {
		return Sum{}, cluster.Errorf(cluster.CodeRejected, "receive volume %q: it is already on this node", r.Volume.Name)
	}
	copied, sum, err := Follow(ctx, from, r.Volume.HostPath, r.Copy)
	if err != nil {
		return Sum{}, fmt.Errorf("receive volume %q: %w", r.Volume.Name, err)
	}
	return sum, m.updateMetadata(id, func(r *volumeMeta) { r.Copy = copied })
}

// Has returns the ID of the copy that an incoming volume holds, which is the base for the next sync
// stream.
func (m *Keeper) Has(id cluster.ID) string {
	r, _ := m.lookup(id) // a missing volume has no copy
	return r.Copy
}

// Arrived makes an incoming volume available to tasks. Call it once the volume is complete and the
// cluster state records the move.
func (m *Keeper) Arrived(id cluster.ID) error {
	return m.updateMetadata(id, func(r *volumeMeta) { r.Coming, r.Copy = false, "" })
}

// Give marks a volume as migrating away, before its final sync. Tasks on this node can no longer
// use it.
func (m *Keeper) Give(id cluster.ID) error {
	return m.updateMetadata(id, func(r *volumeMeta) { r.Given = true })
}

// TakeBack aborts an outgoing migration and makes the volume available to tasks again.
func (m *Keeper) TakeBack(id cluster.ID) error {
	return m.updateMetadata(id, func(r *volumeMeta) { r.Given = false })
}

// LetGo removes the local data of a volume that has migrated away.
func (m *Keeper) LetGo(id cluster.ID) error {
	return m.removeIf(id, func(r volumeMeta) bool { return r.Given })
}

// GiveUp aborts an incoming migration and removes the data received so far.
func (m *Keeper) GiveUp(id cluster.ID) error {
	return m.removeIf(id, func(r volumeMeta) bool { return r.Coming })
}

// Travelling returns the volumes that are migrating to this node and those that are migrating away.
func (m *Keeper) Travelling() (incoming, outgoing []cluster.Volume) {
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

func (m *Keeper) lookup(id cluster.ID) (volumeMeta, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, ok := m.volumes[id]
	if !ok {
		return r, cluster.Errorf(cluster.CodeNotFound, "volume %s not found on this node", id)
	}
	return r, nil
}

// updateMetadata applies edit to a volume's state flags, on disk first and then in memory.
func (m *Keeper) updateMetadata(id cluster.ID, edit func(*volumeMeta)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	r, ok := m.volumes[id]
	if !ok {
		return cluster.Errorf(cluster.CodeNotFound, "volume %s not found on this node", id)
	}
	next := r
	if edit(&next); next.Coming == r.Coming && next.Given == r.Given && next.Copy == r.Copy && next.Half == r.Half && next.Filling == r.Filling {
		return nil
	}
	if err := next.write(filepath.Join(m.dir, id.String())); err != nil {
		return fmt.Errorf("write record of volume %q: %w", r.Volume.Name, err)
	}
	m.volumes[id] = next
	return nil
}
