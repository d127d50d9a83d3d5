// This file grows a volume: first the secondary's storage, then the primary's with the DRBD device, and
// then the file system. Each step follows from what is observed, so any can be interrupted.

package replica

import (
	"context"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/cluster"
)

// refillInterval is the time between checks that a file is still fully allocated.
const refillInterval = time.Minute

// wantedCapacity exceeds the requested size if a snapshot from before a growth was restored.
func wantedCapacity(v *cluster.Volume) int64 {
	capacity := v.RequestedCapacityMinBytes
	for _, replica := range v.Replication.Replicas {
		capacity = max(capacity, replica.Status.CapacityBytes)
	}
	return capacity
}

// nextCapacity returns the size that a replica's storage should have now. One growth ends before the
// next begins, because only the growth of the file system erases the metadata that was left behind.
func nextCapacity(primary bool, wanted, own, peer, filesystem int64) int64 {
	switch {
	case own == 0, !primary && peer >= own: // a primary reports its file system
		return max(own, wanted)
	case primary && filesystem >= own:
		return max(own, peer)
	}
	return own
}

func (c *controller) peerCapacity(r *cluster.Replication) int64 {
	if _, peer := r.Pair(c.id); peer != nil {
		return peer.Status.CapacityBytes
	}
	return 0
}

// requestedBytes returns the requested size of a volume, which may be nil.
func requestedBytes(v *cluster.Volume) int64 {
	if v == nil {
		return 0
	}
	return v.RequestedCapacityMinBytes
}

// noteRequest forgets a failure to reach an earlier size, which would make the new request fail.
func (c *controller) noteRequest(v *cluster.Volume) {
	if requestedBytes(v) == c.requested {
		return
	}
	c.requested = requestedBytes(v)
	if c.storageJob != nil && c.storageJob.op == opExtend {
		c.storageJob.abandon()
	}
	delete(c.retries, opExtend)
}

// growStorage waits for a healthy pair, so that the device never outgrows a replica that is away.
func (c *controller) growStorage(ctx context.Context, v *cluster.Volume) {
	r, storage, peer := v.Replication, c.storage(), c.peerCapacity(v.Replication)
	capacity := nextCapacity(r.Primary == c.Self, wantedCapacity(v), c.meta.CapacityBytes, peer, c.mounted.capacity)
	mayResize := r.Redundant() && r.Target.IsZero() && c.status.InSync() && c.status.Activity == drbd.Idle && (c.status.PeerPrimary || c.status.Primary)
	switch {
	case storage.Holds(capacity) && c.meta.CapacityBytes < capacity:
		c.attempt(opSave, func() error { return c.save(func(m *metadata) { m.CapacityBytes = capacity }) })
	case !mayResize:
	case c.extended != 0, c.status.Primary && c.status.SizeBytes < min(c.meta.CapacityBytes, peer):
		c.resize(ctx, r)
	case !storage.Holds(capacity):
		var size int64
		c.startJob(ctx, &c.storageJob, opExtend, func(context.Context) (err error) {
			size, err = c.resource.Extend(storage, capacity)
			return err
		}, func() error {
			c.extended = size
			return nil
		})
	}
}

// resize makes DRBD use the enlarged storage.
func (c *controller) resize(ctx context.Context, r *cluster.Replication) {
	if !c.isDue(opResize) {
		return
	}
	if dir := drbd.MountPoint(c.volumeID); c.resource.IsMounted(dir) && !c.peerResponded && !c.resource.HasErrors() {
		c.startJob(ctx, &c.fsJob, opAwaitPeer, func(ctx context.Context) error { return c.resource.AwaitPeer(ctx, dir) },
			func() error {
				c.peerResponded = true
				return nil
			})
		return
	}
	c.attempt(opResize, func() error {
		storage := c.storage()
		size := max(c.extended, storage.Bytes)
		c.extended = 0
		if err := c.resource.Resize(ctx, onlyFiles(r)); err != nil {
			return err
		}
		if moved, err := c.resource.CheckStorage(storage); err != nil || moved != size {
			return err
		}
		return c.save(func(m *metadata) { m.StorageBytes = size })
	})
}

// growFilesystem also finds the size of a file system that was just opened.
func (c *controller) growFilesystem(ctx context.Context, r *cluster.Replication) {
	capacity := int64(1) // only measures
	for _, reached := range []int64{c.meta.CapacityBytes, min(c.meta.CapacityBytes, c.peerCapacity(r))} {
		if reached <= c.status.SizeBytes {
			capacity = max(capacity, reached)
		}
	}
	if c.mounted.capacity >= capacity {
		return
	}
	c.startJob(ctx, &c.fsJob, opGrowFilesystem, func(ctx context.Context) (err error) {
		capacity, err = c.resource.GrowFilesystem(ctx, capacity)
		return err
	}, func() error {
		c.mounted.capacity, c.refilledAt = capacity, time.Time{}
		return nil
	})
}

func (c *controller) refill(ctx context.Context) {
	if storage := c.storage(); time.Since(c.refilledAt) > refillInterval && c.storageJob == nil {
		c.refilledAt = time.Now()
		c.startJob(ctx, &c.storageJob, opRefill, func(context.Context) error { return storage.Refill() }, nil)
	}
}
