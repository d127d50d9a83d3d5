package volume

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
)

// A volume goes to another node in steps, of which the records on both keep the newest: see cluster.VolumeMove.
//
// The node that is to have it makes it with Coming said, and reads streams into it. No task gets it. Before the last stream the other one notes that it
// is given away: no task gets it there any more. What the state says then, the two make true: here by Arrived or GiveUp, there by LetGo or TakeBack.

// Receive brings what a volume that is coming has up to date by a stream of the node that it comes from.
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

// Has is what the copy is called that a volume has which is coming, as its next stream is to be asked for.
func (m *Keeper) Has(id cluster.ID) string {
	r, _ := m.lookup(id) // of one that is gone there is none
	return r.Copy
}

// Arrived says that a volume which was coming has all, and that the state knows: tasks get it from now on.
func (m *Keeper) Arrived(id cluster.ID) error {
	return m.updateMetadata(id, func(r *volumeMeta) { r.Coming, r.Copy = false, "" })
}

// Give notes that another node reads the last of a volume: no task gets it here from now on.
func (m *Keeper) Give(id cluster.ID) error {
	return m.updateMetadata(id, func(r *volumeMeta) { r.Given = true })
}

// TakeBack has tasks get a volume again that was to be given away.
func (m *Keeper) TakeBack(id cluster.ID) error {
	return m.updateMetadata(id, func(r *volumeMeta) { r.Given = false })
}

// LetGo removes what is left of a volume that was given away.
func (m *Keeper) LetGo(id cluster.ID) error {
	return m.removeIf(id, func(r volumeMeta) bool { return r.Given })
}

// GiveUp removes what has come of a volume that is not to come any more.
func (m *Keeper) GiveUp(id cluster.ID) error {
	return m.removeIf(id, func(r volumeMeta) bool { return r.Coming })
}

// Travelling are the volumes that are on their way here, and those that were given away.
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

// updateMetadata changes what is noted of a volume, on the disk first.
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
