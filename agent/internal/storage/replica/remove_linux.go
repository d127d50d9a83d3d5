// This file takes down replicas that the record no longer lists, and deletes replicas.

package replica

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// reconcileUnlisted handles a replica that is retired, or that the record does not have. v may be nil.
func (c *controller) reconcileUnlisted(ctx context.Context, v *cluster.Volume, retired bool) error {
	if localIsCurrent(c.meta, v, c.Self) {
		c.abandonFilesystem(beingConverted)
		if c.fsJob != nil { // an export must not replace a volume that is in use
			return c.stop(ctx)
		}
		c.reconcileWithin(0)
		return c.save(func(m *metadata) { m.LocalCopy, m.Deleting = "", true })
	}
	c.closeStore(unlistedObstacle(c.storage().Path))
	if c.meta.Volume.Replication == nil { // it was never created, or its metadata is unreadable
		if retired && (v.Replication.Redundant() || v.Replication.On(c.Self) != nil) {
			return c.purge(ctx)
		}
		return c.stop(ctx)
	}
	if c.status.Disk == "" {
		c.noteResult(opSave, c.save(func(m *metadata) { m.Unlisted = true }))
	}
	if v == nil || v.Replication == nil {
		if c.status.Primary && !c.status.Suspended && c.host.InUse(c.meta.Volume) { // they stop gracefully
			c.reconcileWithin(busyInterval)
			return nil
		}
		return c.stop(ctx)
	}
	local, storageErr := c.localState()
	if retired && errors.Is(storageErr, fs.ErrNotExist) {
		local.Exists = true // the rest of it is deleted like an intact replica
	}
	step := arbiter.Decide(v.Replication, c.id, local)
	c.retries.settle(step, false)
	if step != (arbiter.Step{}) {
		c.take(ctx, v, local, step)
	}
	return nil
}

// awaitsPredecessor reports whether a new replica needs the disk space or the device of a retired one
// that its node has yet to delete. Creating it earlier would report a fault that looks permanent.
func awaitsPredecessor(r *cluster.Replication, id cluster.ID) bool {
	self, _ := r.Pair(id)
	return self != nil && slices.ContainsFunc(r.Retired, func(old cluster.Replica) bool {
		return old.NodeID == self.NodeID && old.Device == self.Device && !old.Status.Deleted
	})
}

// stop takes down a resource that no longer has a record.
func (c *controller) stop(ctx context.Context) error {
	if c.status.Disk == "" {
		return nil
	}
	if c.status.Primary {
		c.abandonFilesystem("its replica on this node was taken down")
	}
	if err := c.resource.Stop(ctx, c.SupervisorPID); err != nil {
		return err
	}
	c.status = drbd.Status{}
	return nil
}

// purge deletes the replica, with a local copy that may be stale.
func (c *controller) purge(ctx context.Context) error {
	if !c.purged {
		c.closeStore(beingDeleted)
		if c.meta.Volume.Replication != nil {
			c.noteResult(opSave, c.save(func(m *metadata) { m.Deleting = true })) // it must work on a full disk
		}
		if err := c.stop(ctx); err != nil {
			return err
		}
		if c.fsJob != nil || c.storageJob != nil { // its end wakes the loop
			return nil
		}
		if err := c.removeFiles(); err != nil {
			return err
		}
		c.resource.Forget()
		c.setMetadata(metadata{})
		c.purged, c.retries = true, retries{}
		c.log.Info("deleted replica")
		c.reconcileWithin(0)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.confirmDeletionLocked()
	return nil
}

// confirmDeletionLocked makes Delete return.
func (c *controller) confirmDeletionLocked() {
	select {
	case <-c.deleted:
	default:
		if c.deleted != nil {
			close(c.deleted)
		}
	}
}

func (c *controller) removeFiles() error {
	if c.meta.LocalCopy != "" && c.meta.LocalCopy != importing {
		if err := c.local.Remove(c.volumeID); err != nil {
			return err
		}
	}
	if err := c.storage().Delete(); err != nil {
		return err
	}
	return os.RemoveAll(c.dir())
}

// retire removes a controller that has nothing left to do, and reports whether it has.
func (c *controller) retire() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if entry, _ := entryOf(c.record, c.id); entry != nil || c.meta.Volume.Replication != nil || c.status.Disk != "" {
		return false
	}
	c.confirmDeletionLocked()
	delete(c.controllers, c.id)
	c.interrupt()
	return true
}

const deleteTimeout = time.Minute

// Delete removes the node's replicas of a volume.
func (m *Manager) Delete(id cluster.ID) error {
	var pending []chan struct{}
	m.mu.Lock()
	for _, c := range m.controllers {
		if c.volumeID != id {
			continue
		}
		if c.deleted == nil {
			c.deleted = make(chan struct{})
		}
		pending = append(pending, c.deleted)
		wakeup.Send(c.wake)
	}
	m.mu.Unlock()
	timeout := time.After(deleteTimeout)
	for _, deleted := range pending {
		select {
		case <-deleted:
		case <-timeout:
			return cluster.Errorf(cluster.CodeUnavailable, "the replica of volume %s is not deleted yet: see the node's log", id.Short())
		}
	}
	return nil
}
