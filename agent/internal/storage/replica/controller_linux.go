// This file has the loop of one replica.

package replica

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
)

const (
	// idleInterval is the time between reconciliations without an event.
	idleInterval = 30 * time.Second
	// busyInterval applies while the replicas are not in sync or are being compared, or the disk is busy.
	busyInterval = 3 * time.Second
	// usersInterval applies while a step waits for tasks to stop.
	usersInterval = 200 * time.Millisecond
	// suspendedGrace is how long operations wait for a suspended volume.
	suspendedGrace = 30 * time.Second
)

// controller runs one replica.
type controller struct {
	*Manager
	id, volumeID cluster.ID
	resource     resource
	name         string // of the resource
	log          *slog.Logger
	wake         chan struct{}
	reports      chan report // holds the newest status that sendReports has not seen

	// Manager.mu guards these fields. Only the loop changes meta, so it reads that without the lock.

	record  *cluster.Volume // nil if the volume does not exist; never modified
	heard   bool            // the servers have responded since the agent started
	meta    metadata        // zero if nothing is on the disk
	access  access
	deleted chan struct{} // set by Delete, and closed once the replica is gone

	// Only the loop uses the remaining fields.

	status        drbd.Status
	stall         diskStall
	reconcileAt   time.Time
	retries       retries
	fsJob         *job // on the replicated file system
	storageJob    *job
	jobs          sync.WaitGroup
	mounted       mountState
	formatted     bool  // see arbiter.Local
	extended      int64 // the result of drbd.Resource.Extend, until DRBD uses it
	requested     int64 // the requested size in the last reconciliation
	peerResponded bool  // drbd.Resource.AwaitPeer has returned just before this reconciliation
	purged        bool
	refilledAt    time.Time
	suspendedAt   time.Time
	confirmedAt   time.Time // when the servers last showed that they have quorum
	resyncBytes   int64     // the total of the current resynchronization
}

func (m *Manager) addControllerLocked(id cluster.ID, v *cluster.Volume) *controller {
	r := drbd.ResourceOf(id, v.Replication.Minor)
	m.controllers[id] = &controller{
		Manager: m, id: id, volumeID: v.ID, resource: m.newResource(r), name: r.Name, log: m.Logger.With("volume", v.Name),
		wake: make(chan struct{}, 1), reports: make(chan report, 1), retries: retries{},
		access: access{obstacle: awaitsServers, suspended: true},
	}
	return m.controllers[id]
}

// run returns when ctx is done, or the replica is neither on the disk nor in the record.
func (c *controller) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer c.jobs.Wait()
	defer cancel()
	c.jobs.Go(func() { c.sendReports(ctx) })
	for ctx.Err() == nil && !c.retire() {
		c.reconcileAt = time.Now().Add(idleInterval)
		err := c.reconcile(ctx)
		if ctx.Err() != nil {
			return
		}
		c.noteResult(opReconcile, err)
		if err != nil {
			c.reconcileWithin(busyInterval)
		}
		c.publishStatus()
		select {
		case <-ctx.Done():
		case <-c.wake:
		case <-time.After(time.Until(c.reconcileAt)):
		}
	}
}

// reconcileWithin makes the next reconciliation start after that delay at the latest.
func (c *controller) reconcileWithin(delay time.Duration) {
	if at := time.Now().Add(delay); at.Before(c.reconcileAt) {
		c.reconcileAt = at
	}
}

// reconcile takes at most one step. It reads the record before it observes the replica.
func (c *controller) reconcile(ctx context.Context) error {
	c.mu.Lock()
	v, heard, deleted := c.record, c.heard, c.deleted
	c.mu.Unlock()
	c.peerResponded = false
	c.noteRequest(v)
	c.collectJobs()
	entry, retired := entryOf(v, c.id)
	if entry != nil && !retired {
		if err := c.resource.Setup(ctx, c.Dir); err != nil {
			return err
		}
	}
	if err := c.observe(ctx); err != nil {
		return err
	}
	switch {
	case c.blocksExit():
		return c.fence(ctx)
	case deleted != nil || c.meta.Deleting:
		return c.purge(ctx)
	case !heard:
		c.serveOffline(ctx)
		return nil
	case entry == nil || retired:
		return c.reconcileUnlisted(ctx, v, retired)
	}
	return c.reconcileListed(ctx, v, entry)
}

func (c *controller) observe(ctx context.Context) error {
	if !c.resource.MayBeUp() {
		return nil
	}
	status, err := c.resource.Status(ctx)
	if err != nil {
		return err
	}
	if status.DRBDState != c.status.DRBDState && !status.InSync() {
		c.Refresh() // the server that has the pending query may have failed together with the peer
	}
	if status.Suspended && !c.status.Suspended {
		c.suspendedAt = time.Now()
		c.log.Warn("volume I/O is suspended")
	}
	c.status, c.stall = status, c.stall.next(status, time.Now())
	if status.Suspended && time.Since(c.suspendedAt) > suspendedGrace {
		c.cancelLeases(isSuspended)
	}
	if _, started := c.resource.Verification(); started && (!status.InSync() || status.Primary) {
		c.noteResult(opCompare, c.resource.EndVerify())
	}
	if status.Disk != cluster.DiskUpToDate {
		c.formatted = false
	}
	if !status.Primary || !c.resource.IsMounted(drbd.MountPoint(c.volumeID)) {
		c.mounted = mountState{}
	}
	if status.Connection == cluster.ConnectionConnected {
		c.resource.ClearSplitBrain()
	}
	if status.Disk != "" && (!status.InSync() || status.Activity != drbd.Idle || status.DiskBusy) {
		c.reconcileWithin(busyInterval)
	}
	return nil
}

// localState returns what the arbiter needs, and why the storage is unusable if it is.
func (c *controller) localState() (local arbiter.Local, storageErr error) {
	if c.status.Disk == "" {
		var size int64
		if size, storageErr = c.resource.CheckStorage(c.storage()); storageErr == nil {
			storageErr = c.save(func(m *metadata) { m.StorageBytes = size })
		}
	}
	return arbiter.Local{DRBDState: c.status.DRBDState, Exists: storageErr == nil, Permit: c.resource.HasPermit(),
		Formatted: c.formatted, Saved: c.meta.Volume.Replication}, storageErr
}

// saveRecord stores a new revision, and what the node needs to find the volume without servers.
func (c *controller) saveRecord(v *cluster.Volume, entry *cluster.Replica) error {
	r, old := v.Replication, &c.meta.Volume
	required := arbiter.MustSave(r, c.id, old.Replication)
	if !required && (r.Revision < old.Replication.Revision || sameSettings(v, old) && !c.meta.Unlisted &&
		v.RequestedCapacityMinBytes == old.RequestedCapacityMinBytes && r.Conversion == old.Replication.Conversion) {
		return nil
	}
	err := c.save(func(m *metadata) {
		m.Volume, m.Device, m.Unlisted = *v, entry.Device, false
		m.Volume.Backup, m.Volume.BackupPolicy, m.Volume.BackupHistory = nil, nil, nil
	})
	if !required { // a full disk must not keep the replica from resuming or failing over
		c.noteResult(opSave, err)
		return nil
	}
	return err
}

// reconcileListed handles one of the record's replicas.
func (c *controller) reconcileListed(ctx context.Context, v *cluster.Volume, entry *cluster.Replica) error {
	if err := c.saveRecord(v, entry); err != nil {
		return err
	}
	r := v.Replication
	local, storageErr := c.localState()
	usable := arbiter.Usable(r, c.id, local)
	if entry.State == cluster.ReplicaUnreported && r.Revision < local.Saved.Revision {
		usable = false
	}
	c.admit(r, usable)
	local.InUse = c.inUse() // after admit, so that no new user is missed
	step := arbiter.Decide(r, c.id, local)
	c.retries.settle(step, c.status.InSync())
	if step != (arbiter.Step{}) {
		if acted := c.take(ctx, v, local, step); acted {
			c.reconcileWithin(0)
			return nil
		}
	}
	switch {
	case local.Exists:
		c.maintain(ctx, v, usable)
	case entry.State == cluster.ReplicaNew:
	case errors.Is(storageErr, fs.ErrNotExist):
		return cluster.Errorf(cluster.CodeRejected, "the replica is missing from %s: attach its disk, or run `cluster volume rebuild`", c.storage().Path)
	default:
		return storageErr
	}
	return nil
}

// admit updates the access to a listed replica.
func (c *controller) admit(r *cluster.Replication, usable bool) {
	ready := c.mounted.store != nil && c.meta.LocalCopy == ""
	a := access{obstacle: obstacleOf(r, c.Self, c.status.DRBDState, usable, ready)}
	if c.status.Primary && r.Primary == c.Self && c.meta.LocalCopy == "" {
		a.suspended = c.status.Suspended
		if !a.suspended {
			a.store = c.mounted.store
		}
	}
	c.setAccess(a)
	if c.status.Primary && !r.Target.IsZero() {
		c.cancelLeases(beingMoved) // the tasks have to wait for the switchover, so a backup must not delay it
		c.reconcileWithin(usersInterval)
	}
}

// serveOffline lets tasks restart on a volume that an earlier agent has mounted. It changes no role:
// DRBD suspends a primary that may have been replaced.
func (c *controller) serveOffline(ctx context.Context) {
	a := access{obstacle: awaitsServers, suspended: c.status.Primary}
	if v := c.meta.Volume; c.status.Primary && !c.status.Suspended && c.resource.IsMounted(drbd.MountPoint(v.ID)) &&
		v.Replication.Formatted && v.Replication.Conversion == "" && c.meta.LocalCopy == "" {
		c.open(ctx, &v)
		if c.mounted.store != nil {
			a = access{store: c.mounted.store}
		}
	}
	c.setAccess(a)
}

// maintain does the work that needs no decision of the arbiter.
func (c *controller) maintain(ctx context.Context, v *cluster.Volume, usable bool) {
	r := v.Replication
	if c.status.Connection != cluster.ConnectionConnected && !c.status.Suspended {
		link, err := c.link(ctx, r) // the peer may be waiting for this node's address
		addressChanged := err == nil && c.status.Connection == cluster.ConnectionConnecting && !c.resource.HasLink(link)
		if addressChanged {
			c.attempt(operation(arbiter.Disconnect), func() error { return c.resource.Disconnect(ctx) })
		}
	}
	if !r.Formatted || r.Revision < c.meta.Volume.Replication.Revision {
		return
	}
	c.dropLocalCopy(ctx, r)
	if c.exiting.Load() != nil {
		return
	}
	// On a primary, the command can wait for suspended writes.
	if c.status.Disk != "" && c.status.Disk != cluster.DiskDetached && !c.status.Primary {
		c.noteResult(opSetRate, c.resource.SetResyncRate(ctx, c.ResyncRate))
	}
	c.growStorage(ctx, v)
	c.refill(ctx)
	if r.Primary != c.Self && !c.status.Primary {
		c.compare(ctx, v)
	}
	if !usable {
		return
	}
	c.open(ctx, v)
	if c.mounted.store != nil {
		c.export(ctx, r)
		c.growFilesystem(ctx, r)
	}
}
