// This file carries out the arbiter's steps.

package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/arbiter"
	"github.com/cluster/cluster/server/api"
)

// quorumFreshness is how long a response of the servers counts as a sign that a claim will be answered.
const quorumFreshness = 3 * time.Second

// take runs a step unless it has to wait, and reports whether anything may have changed.
func (c *controller) take(ctx context.Context, v *cluster.Volume, local arbiter.Local, step arbiter.Step) bool {
	op := operationOf(step)
	if !c.isDue(op) || !c.isReady(ctx, v, local, step.Action) {
		return false
	}
	claim := upcomingClaim(v.Replication, c.id, local, step)
	if claim == arbiter.Replace { // I/O stays suspended until its revision is saved
		c.attempt(opCheckDisk, c.checkWritable)
		if c.retries.of(opCheckDisk).err != nil {
			return false
		}
	}
	if claim != "" && step.Action == arbiter.Disconnect && time.Since(c.confirmedAt) > quorumFreshness {
		return c.confirmQuorum(ctx)
	}
	if step.Change != "" {
		var err error
		if v, err = c.propose(ctx, arbiter.Propose(step.Change, v.Replication, c.id, local)); err != nil {
			c.log.Debug("the servers have not accepted a change of the replica", "name", step.Change, "err", err)
			c.postpone(op, err)
			return false
		}
	}
	c.log.Info("changing replica", "name", cmp.Or(string(step.Action), "record"), "why", step.Change)
	c.attempt(op, func() error { return c.act(ctx, v, step.Action) })
	return true
}

// upcomingClaim returns the claim that the step makes or disconnects for, or "".
func upcomingClaim(r *cluster.Replication, id cluster.ID, local arbiter.Local, step arbiter.Step) arbiter.Kind {
	if step.Action == arbiter.Disconnect {
		local.Connection, local.PeerDisk, local.PeerPrimary = cluster.ConnectionStandAlone, "", false
		step = arbiter.Decide(r, id, local)
	}
	if step.Action != arbiter.Grant {
		return ""
	}
	return step.Change
}

// confirmQuorum precedes the disconnection for a claim. Without quorum, that would keep a pair apart
// which could resume by reconnecting.
func (c *controller) confirmQuorum(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, _, err := c.API.SelfReplicas(ctx, c.Self, nil, api.Query{}); err != nil {
		c.postpone(operation(arbiter.Disconnect), err)
		return false
	}
	c.confirmedAt = time.Now()
	return true
}

// postpone delays an operation whose request to the servers has failed.
func (c *controller) postpone(op operation, err error) {
	delay := retryDelay
	if cluster.CodeOf(err) == cluster.CodeConflict {
		delay /= 10
		c.Refresh()
	}
	c.retries.of(op).due = time.Now().Add(delay)
	c.reconcileWithin(delay)
}

// isReady checks an action's preconditions, so that no change is proposed in vain.
func (c *controller) isReady(ctx context.Context, v *cluster.Volume, local arbiter.Local, action arbiter.Action) bool {
	switch action {
	case arbiter.Create:
		return v.State != cluster.VolumeUnavailable && !awaitsPredecessor(v.Replication, c.id) // unavailable: it is being deleted
	case arbiter.Connect:
		link, err := c.link(ctx, v.Replication)
		c.retries.of(operation(action)).err = nil
		if !link.Local.IsValid() { // an absent peer is not a fault of this replica
			c.retries.of(operation(action)).err = err
		}
		if _, peer := v.Replication.Pair(c.id); peer != nil && !peer.NodeDown { // gossip will soon bring its address
			c.reconcileWithin(retryDelay)
		}
		return err == nil
	case arbiter.Format:
		if local.InUse && c.fsJob == nil {
			c.reconcileWithin(usersInterval)
		}
		return !local.InUse && c.fsJob == nil && c.exiting.Load() == nil
	case arbiter.Demote:
		return c.fsJob == nil
	}
	return true
}

func (c *controller) propose(ctx context.Context, change arbiter.Change) (*cluster.Volume, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	v, err := c.API.ProposeReplicaChange(ctx, c.Self, c.volumeID, change)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if precedes(c.record, v) {
		c.record = v
	}
	return v, nil
}

// link brings the tunnel up, and returns the connection to the record's other replica.
func (c *controller) link(ctx context.Context, r *cluster.Replication) (link drbd.Link, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if link.Local, err = c.Tunnel.HoldForReplicas(ctx); err != nil {
		return link, cluster.Errorf(cluster.CodeUnavailable, "start the tunnel: %v", err)
	}
	_, peer := r.Pair(c.id)
	if peer == nil {
		return link, errors.New("the volume has no other replica")
	}
	remote, known := c.Tunnel.PeerAddress(peer.NodeID)
	if !known {
		return link, fmt.Errorf("waiting for the tunnel address of node %s", peer.NodeID.Short())
	}
	return drbd.Link{Local: link.Local, Remote: remote, Secret: drbd.Secret(c.id, peer.ID)}, nil
}

func (c *controller) act(ctx context.Context, v *cluster.Volume, action arbiter.Action) error {
	switch action {
	case "":
		return nil
	case arbiter.Create:
		return c.create(ctx, v)
	case arbiter.Attach:
		c.extended = 0
		return c.resource.Attach(ctx, c.storage(), c.ResyncRate)
	case arbiter.Connect:
		link, err := c.link(ctx, v.Replication)
		if err != nil {
			return err
		}
		return c.resource.Connect(ctx, link)
	case arbiter.Disconnect:
		return c.resource.Disconnect(ctx)
	case arbiter.Format:
		return c.format(ctx, v)
	case arbiter.Grant:
		if entry, _ := entryOf(v, c.id); entry != nil { // Replace has made a new revision
			if err := c.saveRecord(v, entry); err != nil {
				return err
			}
		}
		return c.resource.Grant()
	case arbiter.Revoke:
		return c.resource.Revoke()
	case arbiter.Resume:
		return c.resource.Resume(ctx)
	case arbiter.Promote, arbiter.PromoteForced:
		return c.resource.Promote(ctx, action == arbiter.PromoteForced)
	case arbiter.Demote:
		return c.demote(ctx)
	case arbiter.Fence:
		return c.fence(ctx)
	case arbiter.Down:
		return c.resource.Down(ctx)
	case arbiter.Delete:
		return c.purge(ctx)
	}
	return fmt.Errorf("unknown action %q", action)
}

func (c *controller) create(ctx context.Context, v *cluster.Volume) error {
	capacity, mirrored := wantedCapacity(v), int64(0)
	if r := v.Replication; r.Formatted {
		mirrored = r.On(r.Primary).Status.MirroredBytes
	}
	size, err := c.resource.Create(ctx, c.storage(), capacity, mirrored)
	if err != nil {
		return err
	}
	return c.save(func(m *metadata) { m.StorageBytes, m.CapacityBytes = size, capacity })
}

// demote unmounts in the background. The arbiter then orders it again.
func (c *controller) demote(ctx context.Context) error {
	c.closeStore(beingMoved)
	if c.resource.HasMountPoint() {
		c.startJob(ctx, &c.fsJob, opUnmount, c.resource.Unmount, nil)
		return nil
	}
	err := c.resource.Demote(ctx)
	if err != nil && c.retries.of(operation(arbiter.Demote)).count > demoteAttempts { // for example, an operator's shell
		c.log.Warn("killing the processes that keep the volume from switching to another node")
		return errors.Join(err, c.resource.KillUsers(c.SupervisorPID))
	}
	return err
}

// demoteAttempts is how often a demotion may fail before processes other than tasks are killed.
const demoteAttempts = 4

func (c *controller) fence(ctx context.Context) error {
	const reason = "this node's replica is no longer the primary"
	c.log.Warn("fencing the replica; all processes that use it are killed")
	c.abandonFilesystem(reason)
	c.host.FailUsers(c.meta.Volume, reason)
	return c.resource.Fence(ctx, c.SupervisorPID)
}

// abandonFilesystem makes every use of the file system by this process fail.
func (c *controller) abandonFilesystem(reason string) {
	c.closeStore(reason)
	c.cancelLeases(reason)
	c.fsJob.abandon()
	c.formatted = false
}
