// This file formats and opens the replicated file system.

package replica

import (
	"context"
	"errors"
	"slices"
	"syscall"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
)

// mountState is what the loop knows about the file system since it was opened.
type mountState struct {
	store    *volume.Manager
	settings cluster.Volume // those that the store has
	capacity int64          // 0 until growFilesystem has checked it
	exported bool
}

// onlyFiles reports whether all storage reads as zeros when it is new.
func onlyFiles(r *cluster.Replication) bool {
	return !slices.ContainsFunc(r.Replicas, func(replica cluster.Replica) bool { return replica.Device != "" })
}

// format promotes the replica, and creates the file system and its content in the background.
func (c *controller) format(ctx context.Context, v *cluster.Volume) error {
	if c.status.Disk == cluster.DiskInconsistent && onlyFiles(v.Replication) {
		if err := c.resource.SkipInitialSync(ctx); err != nil {
			c.log.Warn("cannot skip the initial synchronization", "err", err)
		}
	}
	if err := c.resource.Promote(ctx, true); err != nil {
		return err
	}
	converting, capacity := v.Replication.Conversion == cluster.ConvertToReplicated, c.meta.CapacityBytes
	if capacity == 0 { // the agent was interrupted at the end of Create
		capacity = min(wantedCapacity(v), c.status.SizeBytes)
	}
	if converting {
		if err := c.save(func(m *metadata) { m.LocalCopy = importing }); err != nil {
			return err
		}
		if c.inUse() { // a poststop task was admitted
			return nil
		}
	}
	c.startJob(ctx, &c.fsJob, operation(arbiter.Format), func(ctx context.Context) error {
		if err := c.resource.Unmount(ctx); err != nil {
			return err
		}
		if err := c.resource.MakeFilesystem(ctx, capacity); err != nil {
			return err
		}
		store, err := c.mount(ctx)
		if err != nil {
			return err
		}
		return c.withLease(ctx, func(ctx context.Context) error { return c.fill(ctx, store, v, converting) })
	}, func() (err error) {
		if converting {
			err = c.save(func(m *metadata) { m.LocalCopy = imported })
		}
		c.formatted = err == nil
		return err
	})
	return nil
}

func (c *controller) fill(ctx context.Context, store *volume.Manager, v *cluster.Volume, converting bool) error {
	if !converting {
		_, err := store.Create(settingsOf(v))
		return err
	}
	err := store.Import(ctx, c.local, v.ID)
	if errors.Is(err, syscall.ENOSPC) {
		return cluster.Errorf(cluster.CodeRejected, "the volume's files do not fit: convert it with a larger capacity")
	}
	return err
}

// mount is part of a job.
func (c *controller) mount(ctx context.Context) (store *volume.Manager, err error) {
	dir := drbd.MountPoint(c.volumeID)
	if err := c.resource.Mount(ctx, dir); err != nil {
		return nil, err
	}
	err = c.withLease(ctx, func(ctx context.Context) (err error) {
		if store, err = c.resource.OpenStore(c.local, dir); err != nil {
			return err
		}
		if err = store.RecoverRestores(ctx, c.volumeID, c.dir()); err == nil {
			return nil
		}
		c.log.Warn("cannot recover from an interrupted restore", "err", err)
		if store.AwaitsRestore(c.volumeID) || store.Readable(c.volumeID) == nil { // it can be restored or used
			return nil
		}
		return err
	})
	return store, err
}

// open mounts the file system in the background, and applies changed settings.
func (c *controller) open(ctx context.Context, v *cluster.Volume) {
	store := c.mounted.store
	if store != nil && sameSettings(v, &c.mounted.settings) {
		return
	}
	c.startJob(ctx, &c.fsJob, opMount, func(ctx context.Context) (err error) {
		if store == nil {
			if store, err = c.mount(ctx); err != nil {
				return err
			}
		}
		return c.withLease(ctx, func(context.Context) error { return c.applySettings(store, v) })
	}, func() error {
		c.mounted.store, c.mounted.settings = store, *v
		return nil
	})
}

// applySettings writes only if something has changed, so that a full volume can fail over.
func (c *controller) applySettings(store *volume.Manager, v *cluster.Volume) error {
	want := settingsOf(v)
	want.NodeID = c.Self
	if len(store.Damaged()) > 0 {
		return store.Rebuild(v.ID, &want, c.Self)
	}
	have, err := store.Volume(v.ID)
	want.PluginID, want.RestoreTarget, want.CreateTime = have.PluginID, have.RestoreTarget, have.CreateTime // Update keeps these
	if err == nil && !sameSettings(&have, &want) {
		_, err = store.Update(want)
	}
	return err
}
