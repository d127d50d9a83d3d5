// This file admits tasks and operations to a volume's files.

package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// access is who may use a replica's file system.
type access struct {
	store *volume.Manager // nil unless it is mounted and writable
	// obstacle is why tasks have to wait, or "". Poststop tasks need only the store.
	obstacle  string
	suspended bool
}

// lease is a use of a volume's files by this process.
type lease struct {
	volume     cluster.ID
	replicated bool
	cancel     context.CancelCauseFunc
}

// entryOf returns the replica's entry in a record, which may be nil or local.
func entryOf(v *cluster.Volume, id cluster.ID) (entry *cluster.Replica, retired bool) {
	if v == nil || v.Replication == nil {
		return nil, false
	}
	if i := slices.IndexFunc(v.Replication.Retired, func(r cluster.Replica) bool { return r.ID == id }); i >= 0 {
		return &v.Replication.Retired[i], true
	}
	entry, _ = v.Replication.Pair(id)
	return entry, false
}

// isListedLocked reports whether the record has the replica in its pair.
func (c *controller) isListedLocked() bool {
	entry, retired := entryOf(c.record, c.id)
	return entry != nil && !retired
}

// isOldLocked reports whether the replica is an old copy, or being deleted.
func (c *controller) isOldLocked() bool {
	return !c.isListedLocked() && (c.heard || c.meta.Unlisted || c.meta.Deleting)
}

// servingLocked returns the controller that decides on access to a volume, or nil if the volume is local or
// unknown.
func (m *Manager) servingLocked(id cluster.ID) (found *controller) {
	_, notLocal := m.local.Volume(id)
	for _, c := range m.controllers {
		switch {
		case c.volumeID != id:
		case !c.isOldLocked():
			return c
		case c.meta.LocalCopy != "", notLocal != nil && c.record != nil && c.record.NodeID == m.Self:
			found = c
		}
	}
	return found
}

// describeLocked returns the newest known settings of the volume.
func (c *controller) describeLocked() cluster.Volume {
	v := c.meta.Volume
	if c.record != nil {
		v = *c.record
	}
	v.HostPath = c.dataPath()
	return v
}

func (c *controller) dataPath() string {
	return volume.DataPath(drbd.MountPoint(c.volumeID), c.volumeID)
}

// Volumes returns the volumes whose data on this node is in a replica.
func (m *Manager) Volumes() (all []cluster.Volume) {
	m.mu.Lock()
	defer m.mu.Unlock()
	seen := map[cluster.ID]bool{}
	for _, other := range m.controllers {
		if c := m.servingLocked(other.volumeID); c != nil && !seen[c.volumeID] {
			all, seen[c.volumeID] = append(all, c.describeLocked()), true
		}
	}
	return all
}

// Stores returns the stores of the volumes that tasks can use now.
func (m *Manager) Stores() (all []*volume.Manager) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.controllers {
		if c.access.obstacle == "" {
			all = append(all, c.access.store)
		}
	}
	return all
}

// Mounted returns the IDs of the mounted volumes, with their mount points as HostPath, ordered by ID.
func (m *Manager) Mounted() (all []cluster.Volume) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.controllers {
		if c.access.store != nil {
			all = append(all, cluster.Volume{ID: c.volumeID, HostPath: drbd.MountPoint(c.volumeID)})
		}
	}
	lists.Sort(all, func(a, b cluster.Volume) int { return a.ID.Compare(b.ID) })
	return all
}

// CheckComplete returns an error unless the node's newest replica of a volume holds a complete file
// system. It reads the disk.
func (m *Manager) CheckComplete(id cluster.ID) error {
	var storage drbd.Storage
	var newest uint64
	m.mu.Lock()
	for _, c := range m.controllers {
		if v := c.meta.Volume; v.ID == id && v.ModifyIndex >= newest {
			storage, newest = c.storage(), v.ModifyIndex
		}
	}
	m.mu.Unlock()
	const remedy = "adopt the copy on another node (see `cluster volume list`), or restore a backup"
	switch complete, err := storage.IsComplete(); {
	case err != nil:
		return cluster.Errorf(cluster.CodeRejected, "read the replica: %v: %s", err, remedy)
	case !complete:
		return cluster.Errorf(cluster.CodeRejected, "the replica is incomplete, because its synchronization has not finished: %s", remedy)
	}
	return nil
}

// Copies returns the saved volumes of all replicas on the disk, with their storage as HostPath. Of
// several with one ID, the newest is last.
func (m *Manager) Copies() (all []cluster.Volume) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.controllers {
		if v := c.meta.Volume; v.Replication != nil {
			v.HostPath = c.storage().Path
			all = append(all, v)
		}
	}
	lists.Sort(all, func(a, b cluster.Volume) int { return cmp.Compare(a.ModifyIndex, b.ModifyIndex) })
	return all
}

// Use implements [work.Replicas].
func (m *Manager) Use(id cluster.ID, poststop bool, cancel context.CancelCauseFunc) (store *volume.Manager, release func(), err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch c := m.servingLocked(id); {
	case c == nil, poststop && c.awaitsImportLocked():
		return m.local, m.addLeaseLocked(&lease{id, false, cancel}), nil
	case c.access.obstacle == "" && c.deleted == nil, poststop && c.access.store != nil:
		return c.access.store, c.addGuardedLeaseLocked(cancel), nil
	default:
		code := cluster.CodeUnavailable
		if poststop && !c.access.suspended { // its allocation would never finish
			code = cluster.CodeRejected
		}
		reason := cmp.Or(c.access.obstacle, beingDeleted)
		return nil, nil, cluster.Errorf(code, "open volume %q: %s", c.describeLocked().Name, reason)
	}
}

func (m *Manager) addLeaseLocked(l *lease) (release func()) {
	m.leases[l] = true
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.leases, l)
	}
}

// addGuardedLeaseLocked adds a lease on the replicated file system.
func (c *controller) addGuardedLeaseLocked(cancel context.CancelCauseFunc) (release func()) {
	remove := c.addLeaseLocked(&lease{c.volumeID, true, cancel})
	stopGuard, err := c.resource.StartGuard(c.SupervisorPID)
	if err != nil {
		c.log.Warn("cannot start a guard process; a crashed agent may be unable to exit while the volume is suspended",
			"err", err)
		return remove
	}
	return func() {
		remove()
		stopGuard()
	}
}

// leasesIf returns the leases that match.
func (m *Manager) leasesIf(match func(*lease) bool) (all []*lease) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for l := range m.leases {
		if match(l) {
			all = append(all, l)
		}
	}
	return all
}

func (c *controller) ownLeases() []*lease {
	return c.leasesIf(func(l *lease) bool { return l.volume == c.volumeID })
}

// cancelLeases makes the operations in progress fail.
func (c *controller) cancelLeases(reason string) {
	for _, l := range c.ownLeases() {
		if l.replicated {
			l.cancel(cluster.Errorf(cluster.CodeRejected, "volume %q became unavailable: %s", c.meta.Volume.Name, reason))
		}
	}
}

// inUse checks leases first, because a starting task counts for its host before it releases its lease.
func (c *controller) inUse() bool { return len(c.ownLeases()) > 0 || c.host.InUse(c.meta.Volume) }

func (c *controller) setAccess(a access) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.access = a
}

// closeStore refuses all further use until the file system is opened again.
func (c *controller) closeStore(reason string) {
	c.setAccess(access{obstacle: reason})
	c.mounted = mountState{}
}

const (
	beingDeleted   = "it is being deleted"
	beingConverted = "it is being converted, and is available once that finishes"
	beingMoved     = "it is switching to another node"
	awaitsServers  = "waiting for the servers to confirm which replica is current"
	isSuspended    = "its I/O is suspended until the other replica reconnects, or the servers exclude it"
)

// obstacleOf returns why tasks cannot use a listed replica on that node, or "".
func obstacleOf(r *cluster.Replication, node cluster.ID, state cluster.DRBDState, usable, mounted bool) string {
	switch {
	case r.Conversion != "":
		return beingConverted
	case !r.Formatted:
		return "its replicas are being created"
	case r.Target == node:
		return "waiting for this node's replica to take over"
	case r.Primary != node:
		return "its primary replica is on another node"
	case !r.Target.IsZero():
		return beingMoved
	case state.Suspended:
		return isSuspended
	case !usable:
		return "waiting until this node's replica is known to be current: see `cluster volume status`"
	case !mounted:
		return "waiting for its file system to be mounted"
	}
	return ""
}

func unlistedObstacle(storage string) string {
	return fmt.Sprintf("its data on this node is in the replica %s, which the cluster state does not list: "+
		"see `cluster volume list`, or restore a newer snapshot", storage)
}
