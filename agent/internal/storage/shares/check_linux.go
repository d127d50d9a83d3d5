// This file mounts and checks a volume's share, and records its failures.

package shares

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// check mounts the share if necessary, and checks that it has the volume's data. The caller has a lease.
// The error has CodeUnavailable.
func (c *controller) check(ctx context.Context) error {
	r, err := c.prepareCheck(ctx)
	if err != nil {
		return cluster.Errorf(cluster.CodeUnavailable, "%w", err)
	}
	out := c.checks.run(ctx, responseTimeout, r)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	c.mu.Lock()
	if at := c.saved.Opened; at != nil && out.Failure == "" { // a flush must reach this file system
		opened := *at
		opened.Identity.Filesystem, c.saved.Opened = out.Identity.Filesystem, &opened
	}
	c.mu.Unlock()
	if out.Stale { // only a new mount helps, so its users must restart
		c.mu.Lock()
		allocs := slices.Collect(maps.Keys(c.saved.Allocs))
		c.mu.Unlock()
		for _, id := range allocs {
			c.host.Fail(id, "a shared volume is unavailable: "+out.Failure)
		}
	}
	if failure := c.noteCheck(r.Share, out.Failure); failure != nil {
		c.cancelLeases(failure.String(), func(l *lease) bool { return l.mode == cluster.ClaimBackup }) // its tasks may be paused
		return cluster.Errorf(cluster.CodeUnavailable, "%s", failure)
	}
	return nil
}

// prepareCheck fetches the credentials if it needs them, and notes that the share may be mounted.
func (c *controller) prepareCheck(ctx context.Context) (r request, err error) {
	c.mu.Lock()
	credentials, opened := c.credentials, c.saved.Opened != nil
	c.mu.Unlock()
	if credentials == nil {
		response, err := c.ask(ctx, api.SelfShareRequest{WantsCredentials: true})
		switch {
		case err == nil && response.Refusal == "":
			credentials = &response.Credentials
		case opened:
		case err != nil:
			return r, errors.New("waiting for the servers, which have the settings of its share")
		default:
			c.noteCheck(nil, "") // this node no longer has a use for it
			return r, errors.New(response.Refusal)
		}
	}
	c.mu.Lock()
	v := c.saved.Record
	if v == nil || v.Share == nil || c.saved.Opened != nil && !c.saved.Opened.holds(v) {
		c.mu.Unlock()
		return r, errors.New("it was deleted, or has moved")
	}
	if c.credentials = credentials; c.saved.Opened == nil {
		c.saved.Opened = locationOf(v)
	}
	at := *c.saved.Opened
	if !at.Share.Equal(v.Share) { // new credentials are not sent to the old server
		credentials = nil
	}
	c.mu.Unlock()
	return request{Action: actionCheck, Share: &at.Share, Credentials: credentials, MountPoint: c.mountPoint(),
		VolumeID: c.id, Directory: at.Directory, Identity: v.Sharing.Identity}, c.save()
}

// noteCheck records the result of a check, and returns the failure or nil.
func (c *controller) noteCheck(share *cluster.Share, cause string) *cluster.DiskFailure {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.signal()
	if cause == "" {
		if c.failure != nil && share != nil {
			c.log.Info("a share is available again", "path", share.String())
		}
		c.failure, c.checkAt = nil, time.Now().Add(checkInterval)
		return nil
	}
	since := time.Now().Unix()
	if c.failure != nil {
		since = c.failure.Since
	}
	c.failure = &cluster.DiskFailure{Kind: cluster.DiskShareFailed, Path: share.String(), Since: since, Cause: cause}
	c.checkAt = time.Now().Add(recheckInterval)
	if time.Since(time.Unix(since, 0)) > quickRechecks && time.Since(c.neededAt) > idleTimeout && len(c.saved.Allocs) == 0 {
		c.checkAt = time.Now().Add(idleRecheckInterval)
	}
	return c.failure
}

// noteFlushError records a failed flush. A timeout does not count: the share may only be slow, and the
// checks find a dead one.
func (c *controller) noteFlushError(share *cluster.Share, err error) {
	if cluster.CodeOf(err) == cluster.CodeUnavailable {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.flushErrors++; c.flushErrors == 1 {
		c.flushFailure = cluster.DiskFailure{Kind: cluster.DiskShareFailed, Path: share.String(), Since: time.Now().Unix()}
	}
	c.flushFailure.Cause = "the node cannot flush its writes: " + err.Error()
}

// reportedFailureLocked returns the failure of the checks, or else that of the flushes, or nil.
func (c *controller) reportedFailureLocked() *cluster.DiskFailure {
	if c.failure == nil && c.flushErrors >= maxFlushErrors {
		return &c.flushFailure
	}
	return c.failure
}

// startCheck starts a check in the background if one is due. It is called between two steps, so its
// lease does not need the turn. A lease that was added later could mount a share that a step has unmounted.
func (c *controller) startCheck(ctx context.Context, background func(func())) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, v := c.situationLocked(), c.saved.Record
	if v == nil || v.Share == nil {
		c.checkWanted = false
		return
	}
	due := !time.Now().Before(c.checkAt) && (s.Running || s.Held != cluster.ClaimNone || c.failure != nil)
	if c.checking || !due && !c.checkWanted || decide(s) == stepClose { // a new mount can succeed where the old one fails
		return
	}
	c.checking, c.checkWanted, c.checkAt = true, false, time.Now().Add(recheckInterval)
	ctx, cancel := context.WithCancelCause(ctx)
	l := &lease{cancel: cancel}
	c.leases[l] = true
	background(func() {
		defer cancel(nil)
		defer c.removeLease(l)
		_ = c.check(ctx) // Failures reports it
		c.mu.Lock()
		defer c.mu.Unlock()
		c.checking = false
	})
}
