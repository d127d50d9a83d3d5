// This file has what the node needs to watch volumes, and to set aside those that were given up.

package volume

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/cluster/cluster/cluster"
)

// Location is a volume with the properties that its file system had when the volume was created.
type Location struct {
	cluster.Volume
	Mount    string // the mount point
	Writable *bool  // nil if an older release registered the volume
}

// Locations returns the volumes that are not old copies. It does no I/O.
func (m *Manager) Locations() (all []Location) {
	for _, v := range m.All() {
		r, err := m.lookup(v.ID)
		if err != nil || r.OldCopy {
			continue
		}
		if v.HostPath == filepath.Join(m.dir, v.ID.String(), dataDirName) {
			r.Writable = new(true)
		}
		all = append(all, Location{v, r.Mount, r.Writable})
	}
	return all
}

// IsOldCopy reports whether the volume is marked as an old copy, on which no task may start.
func (m *Manager) IsOldCopy(id cluster.ID) bool {
	r, _ := m.lookup(id)
	return r.OldCopy
}

// SetOldCopy records whether the cluster has given up the volume.
func (m *Manager) SetOldCopy(id cluster.ID, old bool) error {
	return m.updateMetadata(id, func(r *volumeMeta) { r.OldCopy, r.Nameless = old, r.Nameless && old })
}

// ReleaseName marks the volume as an old copy whose name another volume may take.
func (m *Manager) ReleaseName(id cluster.ID) error {
	err := m.updateMetadata(id, func(r *volumeMeta) { r.OldCopy, r.Nameless = true, true })
	if errors.Is(err, fs.ErrNotExist) { // its whole directory has vanished
		m.changeMu.Lock()
		defer m.changeMu.Unlock()
		m.drop(id)
		return nil
	}
	return err
}

// HasName reports whether allocations that request the volume's name can mean this volume.
func (m *Manager) HasName(id cluster.ID) bool {
	r, _ := m.lookup(id)
	return !r.Nameless
}

// precedes reports whether tasks get this volume rather than another one of the same name. Both are
// unmarked if a vanished directory was put back after its volume had been replaced.
func (m volumeMeta) precedes(other volumeMeta) bool {
	if aside := m.Given || m.OldCopy; aside != (other.Given || other.OldCopy) {
		return !aside
	}
	return m.Volume.CreateTime > other.Volume.CreateTime
}
