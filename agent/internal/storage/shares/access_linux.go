// This file admits tasks and operations to a volume's files.

package shares

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// claimWait is how long an operation waits for the claim of tasks that have just stopped.
const claimWait = 10 * time.Second

// lease is a use of the share by this process. It keeps the share mounted.
type lease struct {
	mode   cluster.ClaimMode
	since  int64                   // of the claim that it was granted under
	cancel context.CancelCauseFunc // ends the use
}

func (c *controller) addLease(ctx context.Context, cancel context.CancelCauseFunc) (*lease, error) {
	done, err := c.takeTurn(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.controllers[c.id] != c {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "its settings are being updated")
	}
	l := &lease{cancel: cancel}
	c.leases[l] = true
	c.signal()
	return l, nil
}

func (c *controller) removeLease(l *lease) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.leases, l)
	c.signal()
}

// cancelLeases makes the matching operations fail.
func (c *controller) cancelLeases(reason string, match func(*lease) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for l := range c.leases {
		if match(l) {
			l.cancel(cluster.Errorf(cluster.CodeUnavailable, "the volume became unavailable: %s", reason))
		}
	}
}

// Use implements [work.Shares].
func (m *Manager) Use(ctx context.Context, id cluster.ID, use work.ShareUse) (store *volume.Manager, release func() error, err error) {
	m.mu.Lock()
	c := m.controllers[id]
	var v *cluster.Volume
	if c != nil {
		v, c.neededAt = c.saved.Record, time.Now()
	}
	m.mu.Unlock()
	if v == nil || v.Share == nil {
		return nil, nil, cluster.Errorf(cluster.CodeUnavailable, "open volume %s: its settings are being updated", id.Short())
	}
	if use.Alloc != nil {
		use.Claim = v.WriteModeOf(use.Alloc.Group(), int(use.Alloc.Index)).Claim()
	} else if v.Share.ReadOnly() && use.Claim.Writes() && !v.ClassMove.Active() {
		return nil, nil, cluster.Errorf(cluster.CodeRejected, "write to volume %q: its share is read-only", v.Name)
	}
	l, err := c.open(ctx, use)
	if err != nil {
		return nil, nil, fmt.Errorf("open volume %q: %w", v.Name, err)
	}
	if use.Alloc != nil && use.Claim.Writes() {
		if err := c.store.CleanUpRestore(id); err != nil {
			c.log.Warn("cannot remove the files of an interrupted restore; the next task that writes tries again", "err", err)
		}
	}
	return c.store, func() error {
		defer c.removeLease(l)
		return c.confirm(ctx, l)
	}, nil
}

// open returns a lease on the checked share, with the claim that the use needs. The share is checked
// first, so that a node which cannot reach it keeps no other node from writing.
func (c *controller) open(ctx context.Context, use work.ShareUse) (_ *lease, err error) {
	if err := c.obstacle(use); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx) // so that it does not mount a share that was abandoned
	defer cancel(nil)
	l, err := c.addLease(ctx, func(cause error) {
		if cancel(cause); use.Cancel != nil {
			use.Cancel(cause)
		}
	})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			c.removeLease(l)
		}
	}()
	if err := c.check(ctx); err != nil {
		return nil, err
	}
	err = c.admit(ctx, use, l)
	for deadline := time.Now().Add(claimWait); use.Alloc == nil && cluster.CodeOf(err) == cluster.CodeUnavailable && time.Now().Before(deadline); {
		if !timeutil.Sleep(ctx, pollInterval) {
			return nil, context.Cause(ctx)
		}
		err = c.admit(ctx, use, l)
	}
	return l, err
}

// obstacle returns why a task has to wait, as far as this node knows. It does no I/O.
func (c *controller) obstacle(use work.ShareUse) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	v, reason := c.saved.Record, ""
	switch {
	case v == nil || v.Share == nil:
		reason = "it was deleted, or has moved"
	case use.Alloc == nil:
	case c.failure != nil:
		reason = c.failure.String()
	default:
		_, admitted := c.saved.Allocs[use.Alloc.ID]
		reason = taskObstacle(v, c.Self, use.Claim, admitted)
	}
	if reason == "" {
		return nil
	}
	return cluster.Errorf(cluster.CodeUnavailable, "%s", reason)
}

// admit gets the claim, and records the user before it can write.
func (c *controller) admit(ctx context.Context, use work.ShareUse, l *lease) error {
	done, err := c.takeTurn(ctx)
	if err != nil {
		return err
	}
	defer done()
	defer c.setJoining(cluster.ID{})
	if err := c.fence(ctx, use); err != nil {
		return err
	}
	if err := c.claim(ctx, use); err != nil {
		return err
	}
	if err := c.obstacle(use); err != nil { // the record is now current
		return err
	}
	c.mu.Lock()
	if c.saved.Opened == nil || !c.saved.Opened.holds(c.saved.Record) {
		c.mu.Unlock()
		return cluster.Errorf(cluster.CodeUnavailable, "its share was unmounted meanwhile")
	}
	if use.Alloc == nil {
		c.addUserLocked(cluster.ID{}, use.Claim)
		l.mode, l.since = use.Claim, c.saved.Record.Sharing.ClaimOf(c.Self).Since
	} else {
		c.addUserLocked(use.Alloc.ID, use.Claim)
	}
	v := c.describeLocked()
	c.mu.Unlock()
	c.store.SetShared(v)
	return c.save()
}

func (c *controller) setJoining(alloc cluster.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.joining = alloc
}

// fence has the supervisor stop a writer whose claim can expire. That comes before the claim is
// confirmed, so that no expiry can fall in between.
func (c *controller) fence(ctx context.Context, use work.ShareUse) error {
	joining := &user{mode: use.Claim}
	if use.Alloc == nil {
		return c.arm(ctx, joining)
	}
	joining.alloc = use.Alloc.ID
	c.mu.Lock()
	leased := c.saved.Record != nil && c.saved.Record.Failover == cluster.FailoverLease
	expires := use.Claim.Writes() && c.expiresLocked() || use.Claim == cluster.ClaimSingleNode && (leased || c.Watchdog.Device != "")
	c.mu.Unlock()
	if expires {
		c.setJoining(joining.alloc)
		if err := c.host.Fence(ctx, use.Alloc); err != nil {
			return err
		}
	}
	return c.arm(ctx, joining)
}

// claim has the servers confirm the use. Without them, an allocation that was admitted can restart its
// tasks under a claim that does not expire.
func (c *controller) claim(ctx context.Context, use work.ShareUse) error {
	var req api.SelfShareRequest
	if use.Claim != cluster.ClaimNone {
		req.Grant = c.grant(use.Claim)
	}
	response, err := c.ask(ctx, req)
	switch {
	case err == nil && response.Refusal == "":
		return nil
	case err == nil && !response.Wait && use.Alloc == nil:
		return cluster.Errorf(cluster.CodeRejected, "%s", response.Refusal)
	case err == nil:
		return cluster.Errorf(cluster.CodeUnavailable, "%s", response.Refusal)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if use.Alloc != nil {
		s := c.situationLocked()
		if _, admitted := c.saved.Allocs[use.Alloc.ID]; admitted && s.Granted.Includes(use.Claim) && (!use.Claim.Writes() || !c.expiresLocked()) {
			return nil
		}
	}
	return cluster.Errorf(cluster.CodeUnavailable, "waiting for the servers to confirm that this node may use it")
}

// confirm returns an error unless a backup has had its claim throughout. The leader releases such a
// claim as soon as the node is unreachable.
func (c *controller) confirm(ctx context.Context, l *lease) error {
	if l.mode != cluster.ClaimBackup || ctx.Err() != nil {
		return nil
	}
	response, err := c.ask(ctx, api.SelfShareRequest{})
	if err == nil && (response.Volume == nil || response.Volume.Sharing.ClaimOf(c.Self).Since != l.since) {
		err = errors.New("it has lost its claim")
	}
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "this node cannot confirm that no other node wrote to the volume meanwhile: %w", err)
	}
	return nil
}
