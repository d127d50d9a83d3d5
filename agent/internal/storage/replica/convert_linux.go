// This file converts between local and replicated volumes. Meanwhile the node has both a replica and a
// local volume with the same ID. While metadata.LocalCopy is set, no task gets either of them.

package replica

import (
	"context"
	"errors"
	"syscall"

	"github.com/cluster/cluster/cluster"
)

// localCopy is the role of the local volume in a conversion, or "".
type localCopy string

const (
	importing localCopy = "importing" // the original
	imported  localCopy = "imported"  // the original, which is stale if the conversion was committed
	exporting localCopy = "exporting" // a copy that may be incomplete or stale
	exported  localCopy = "exported"  // a verified copy
)

// awaitsImportLocked reports whether the original is not being copied yet.
func (c *controller) awaitsImportLocked() bool {
	return c.isListedLocked() && c.record.Replication.Conversion == cluster.ConvertToReplicated && c.meta.LocalCopy == "" &&
		(c.meta.Volume.Replication == nil || !c.meta.Volume.Replication.Formatted)
}

// localIsCurrent reports whether a conversion has ended with the node's local volume holding the data.
// A local record does not prove that: it can come from a snapshot that predates the conversion.
func localIsCurrent(meta metadata, v *cluster.Volume, node cluster.ID) bool {
	saved := meta.Volume.Replication
	if v == nil || v.Replication != nil || v.NodeID != node || saved == nil {
		return false
	}
	newer := v.ModifyIndex >= meta.Volume.ModifyIndex
	if saved.Formatted {
		return meta.LocalCopy == exported && newer
	}
	return saved.Primary == node && (meta.LocalCopy != imported || newer)
}

// export copies the data to a local volume, once no task uses it.
func (c *controller) export(ctx context.Context, r *cluster.Replication) {
	if r.Conversion != cluster.ConvertToLocal || c.mounted.exported || c.fsJob != nil || c.storageJob != nil || c.meta.LocalCopy == imported {
		return
	}
	if c.inUse() {
		c.reconcileWithin(usersInterval)
		return
	}
	if c.meta.LocalCopy == "" { // the next reconciliation checks for users again
		c.attempt(opSave, func() error { return c.save(func(m *metadata) { m.LocalCopy = exporting }) })
		return
	}
	store := c.mounted.store
	c.startJob(ctx, &c.fsJob, opExport, func(ctx context.Context) error {
		err := c.withLease(ctx, func(ctx context.Context) error { return c.local.Import(ctx, store, c.volumeID) })
		if errors.Is(err, syscall.ENOSPC) {
			return cluster.Errorf(cluster.CodeRejected, "the volume's files do not fit on the node's disk: free up disk space")
		}
		return err
	}, func() error {
		err := c.save(func(m *metadata) { m.LocalCopy = exported })
		c.mounted.exported = err == nil
		return err
	})
}

// dropLocalCopy removes the original of a formatted volume, or an export that is no longer wanted.
func (c *controller) dropLocalCopy(ctx context.Context, r *cluster.Replication) {
	if c.meta.LocalCopy == "" || r.Conversion == cluster.ConvertToLocal && r.Primary == c.Self && c.meta.LocalCopy != imported {
		return
	}
	c.mounted.exported = false
	delete(c.retries, opExport)
	switch {
	case c.fsJob != nil && c.fsJob.op == opExport:
		c.fsJob.abandon()
	case c.meta.LocalCopy == exported:
		c.attempt(opSave, func() error { return c.save(func(m *metadata) { m.LocalCopy = exporting }) })
	default:
		c.startJob(ctx, &c.storageJob, opDropLocalCopy, func(context.Context) error { return c.local.Remove(c.volumeID) },
			func() error { return c.save(func(m *metadata) { m.LocalCopy = "" }) })
	}
}
