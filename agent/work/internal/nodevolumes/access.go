// This file decides which allocations use a volume, and which may not share it.

package nodevolumes

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// isSameVolume reports whether the name refers to the same volume for both allocations.
func (m *Manager) isSameVolume(name string, a, b *cluster.Allocation) bool {
	_, configured := m.host.Self().HostVolume(name)
	return configured || a.Namespace() == b.Namespace()
}

// volumeUsers returns the unfinished allocations that use a dynamic volume.
func (m *Manager) volumeUsers(v cluster.Volume) (all []Alloc) {
	if _, configured := m.host.Self().HostVolume(v.Name); configured || m.store != nil && !m.store.HasName(v.ID) {
		return nil
	}
	for _, a := range m.host.Allocs() {
		if a.Namespace() != v.Namespace {
			continue
		}
		for _, request := range a.Group().Volumes {
			if request.SourceFor(int(a.Index)) == v.Name {
				all = append(all, a)
				break
			}
		}
	}
	return all
}

// usersOf returns the unfinished allocations that use any of the volumes, each once.
func (m *Manager) usersOf(volumes []cluster.Volume) (all []Alloc) {
	for _, v := range volumes {
		for _, a := range m.volumeUsers(v) {
			if !slices.ContainsFunc(all, func(other Alloc) bool { return other.ID == a.ID }) {
				all = append(all, a)
			}
		}
	}
	return all
}

// UsedWith returns the other volumes of List that the volume's allocations use.
func (m *Manager) UsedWith(v cluster.Volume) []cluster.Volume {
	users := m.volumeUsers(v)
	return slices.DeleteFunc(m.List(), func(other cluster.Volume) bool {
		return other.ID == v.ID || !slices.ContainsFunc(m.volumeUsers(other), func(a Alloc) bool {
			return slices.ContainsFunc(users, func(user Alloc) bool { return user.ID == a.ID })
		})
	})
}

// cleanupTimeout limits the wait for drivers to remove the exited tasks of a volume's allocations.
const cleanupTimeout = 10 * time.Second

// awaitCleanup waits for the volume's allocations whose tasks have all exited. The servers already
// list those as terminal, so callers expect the volume to be unused.
func (m *Manager) awaitCleanup(v cluster.Volume) {
	timeout := time.After(cleanupTimeout)
	for _, a := range m.volumeUsers(v) {
		if a.CleanedUp == nil {
			continue
		}
		select {
		case <-a.CleanedUp:
		case <-timeout:
			return
		}
	}
}

// holdUnused keeps tasks from starting with the volume until release is called. It fails if the
// volume is in use.
func (m *Manager) holdUnused(v cluster.Volume, what string) (release func(), err error) {
	m.awaitCleanup(v)
	release, err = m.store.Hold(v.ID, what)
	if err != nil {
		return nil, err
	}
	// Later allocations find the volume held, and earlier ones are listed here.
	for _, a := range m.volumeUsers(v) {
		release()
		return nil, cluster.Errorf(cluster.CodeRejected, "volume %q is in use by allocation %s of job %q: stop the job first",
			v.Name, a.ID.Short(), a.JobID())
	}
	return release, nil
}

// ConflictingVolume returns a single-writer volume that both allocations would write to, or "".
func (m *Manager) ConflictingVolume(a, b *cluster.Allocation) string {
	g, h := a.Group(), b.Group()
	if a.ID == b.ID || g == nil || h == nil {
		return ""
	}
	for _, one := range g.Volumes {
		for _, other := range h.Volumes {
			name := one.SourceFor(int(a.Index))
			if one.ReadOnly || other.ReadOnly || name != other.SourceFor(int(b.Index)) || !m.isSameVolume(name, a, b) {
				continue
			}
			if one.Exclusive() || other.Exclusive() || m.isSingleWriter(a.Namespace(), name) {
				return name
			}
		}
	}
	return ""
}

// isSingleWriter reports whether the dynamic volume was created for a single writer, which
// overrides the job's access mode.
func (m *Manager) isSingleWriter(namespace, name string) bool {
	if _, configured := m.host.Self().HostVolume(name); configured || m.store == nil {
		return false
	}
	return slices.ContainsFunc(slices.Concat(m.replicated(), m.shared(), m.store.All()), func(v cluster.Volume) bool { return v.Namespace == namespace && v.Name == name && v.Exclusive() })
}
