// This file is the controller of one volume: it carries out the steps of decide.

package shares

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
	"github.com/cluster/cluster/server/api"
)

const (
	// pollInterval is how often a controller with users looks for those that are gone.
	pollInterval = 500 * time.Millisecond
	// checkInterval is the time between checks of a share that is in use, and recheckInterval of one
	// that has failed.
	checkInterval, recheckInterval = 15 * time.Second, 3 * time.Second
	// idleRecheckInterval replaces recheckInterval after quickRechecks, while nothing waits for the share.
	idleRecheckInterval, quickRechecks = 30 * time.Second, 5 * time.Minute
	// flushTimeout limits one attempt. The next one continues, because a flush cannot be interrupted.
	flushTimeout = time.Minute
	// maxFlushErrors is how many flushes fail in a row before that is reported. The kernel reports a failed
	// write once, so the second attempt usually succeeds.
	maxFlushErrors = 3
	// idleTimeout is how long a controller outlasts the last request for its volume.
	idleTimeout = 5 * time.Second
)

// controller manages one volume that is shared, or moving to another class.
type controller struct {
	*Manager
	id              cluster.ID
	log             *slog.Logger
	store           *volume.Manager
	wake            chan struct{}
	checks, flushes helperSlot
	// turn is held while the claim changes or the share is unmounted, and by addLease.
	turn chan struct{}

	saveMu  sync.Mutex // guards written, and is held while the file is written
	written []byte

	copying atomic.Bool // a move reads or writes the files; see mover.trackCopy

	// The fields below are guarded by Manager.mu.
	saved       savedState
	responses   uint64 // how many records it has had from the servers, other than by watch
	admissions  uint64 // how often a user was admitted
	leases      map[*lease]bool
	joining     cluster.ID            // an allocation that is fenced while it is admitted
	credentials *api.ShareCredentials // nil if they are unknown
	failure     *cluster.DiskFailure
	checkAt     time.Time // when the next check is due
	checkWanted bool      // the leader has asked for a check
	checking    bool      // a check runs in the background
	flushing    bool      // likewise
	neededAt    time.Time // of the last request for the volume
	knowsUsers  bool      // see adoptUsers
	mover       *mover
	// flushErrors counts the failed attempts of the flush that is due, and flushFailure describes the last.
	flushErrors  int
	flushFailure cluster.DiskFailure
	// awaitsRecord keeps a controller whose file had no record until the servers respond. The node may
	// have a claim, and the leader does not remind a node that still has allocations on the volume.
	awaitsRecord bool
}

func (m *Manager) newController(id cluster.ID) *controller {
	c := &controller{Manager: m, id: id, log: m.Logger.With("volume", id.String()), wake: make(chan struct{}, 1), turn: make(chan struct{}, 1),
		checks: m.newSlot(), flushes: m.newSlot(), saved: savedState{Boot: m.boot}, leases: map[*lease]bool{}}
	c.store = m.local.OpenShared(c.reportContent, copierWriter{})
	return c
}

func (c *controller) mountPoint() string { return filepath.Join(c.mountDir, c.id.String()) }

func (c *controller) signal() { wakeup.Send(c.wake) }

// takeTurn waits for c.turn.
func (c *controller) takeTurn(ctx context.Context) (done func(), err error) {
	select {
	case c.turn <- struct{}{}:
		return func() { <-c.turn }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// setRecordLocked takes the servers' record, which is nil if the volume is gone.
func (c *controller) setRecordLocked(v *cluster.Volume) {
	old := c.saved.Record
	if v != nil && v.Share == nil && v.ClassMove == nil {
		v = nil
	}
	if v == nil || v.Share == nil || old == nil || old.Share == nil || old.Sharing.Revision != v.Sharing.Revision || !locationOf(old).holds(v) {
		c.credentials, c.checkAt = nil, time.Time{}
		if len(c.saved.Allocs) == 0 { // it may not get the new credentials, which a new check needs
			c.failure = nil
		}
	}
	c.saved.Record, c.awaitsRecord = v, false
	c.signal()
}

// describeLocked returns the record of a shared volume, with the path of its data on this node.
func (c *controller) describeLocked() cluster.Volume {
	v, at := *c.saved.Record, c.saved.Opened
	if at == nil || !at.holds(&v) {
		at = locationOf(&v)
	}
	v.HostPath = dataPath(&at.Share, c.mountPoint(), at.Directory)
	return v
}

// expiresLocked reports whether the leader releases this node's single-node claim when the node is
// unreachable.
func (c *controller) expiresLocked() bool {
	v := c.saved.Record
	return c.saved.Watchdog != nil || v != nil && v.Failover == cluster.FailoverLease && c.saved.Held.Includes(cluster.ClaimSingleNode)
}

// ask sends a request to the servers, and takes the record from the response.
func (c *controller) ask(ctx context.Context, req api.SelfShareRequest) (api.SelfShareResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req.VolumeID = c.id
	c.mu.Lock()
	before := c.saved.Record
	c.mu.Unlock()
	response, err := c.Servers.SelfShare(ctx, c.Self, req)
	if err != nil {
		return response, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.responses++
	if now, v := c.saved.Record, response.Volume; now == before || now != nil && (v == nil || v.ModifyIndex >= now.ModifyIndex) {
		c.setRecordLocked(v)
	}
	return response, nil
}

// save writes the controller's file, if its content has changed.
func (c *controller) save() error {
	c.saveMu.Lock()
	defer c.saveMu.Unlock()
	c.mu.Lock()
	text, err := json.Marshal(c.saved)
	c.mu.Unlock()
	if err == nil && !bytes.Equal(text, c.written) {
		if err = writeState(statePath(c.Dir, c.id), text); err == nil {
			c.written = text
		}
	}
	if err != nil {
		return fmt.Errorf("store the state of a shared volume: %w", err)
	}
	return nil
}

// run follows the volume until this node has nothing to do with it, or ctx is done.
func (c *controller) run(ctx context.Context) {
	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for reported := ""; ctx.Err() == nil; {
		next, err := c.step(ctx, background.Go)
		if err == nil {
			err = c.save()
		}
		if err != nil && ctx.Err() == nil && err.Error() != reported {
			reported = err.Error()
			c.log.Warn("cannot update a shared volume; retrying", "err", err)
		}
		c.startCheck(ctx, background.Go)
		c.syncMover(ctx, background.Go)
		if err == nil && next != stepNone && next != stepFlush {
			continue
		}
		busy, retired := c.retire(next)
		if retired {
			return
		}
		var poll <-chan time.Time
		if busy || err != nil {
			poll = time.After(pollInterval)
		}
		select {
		case <-c.wake:
		case <-poll:
		case <-ctx.Done():
		}
	}
}

// settle performs the steps that are due, in the foreground.
func (c *controller) settle(ctx context.Context) {
	for ctx.Err() == nil {
		var flush func()
		if next, err := c.step(ctx, func(f func()) { flush = f }); next == stepNone || err != nil {
			break
		}
		if flush != nil {
			flush()
		}
	}
	_ = c.save() // the next agent repeats the steps
}

// retire removes the controller if nothing needs it. Otherwise it reports whether it must poll.
func (c *controller) retire(last step) (busy, retired bool) {
	c.mu.Lock()
	busy, retired = c.needsLocked(last)
	c.mu.Unlock()
	if !retired {
		return busy, false
	}
	c.saveMu.Lock()
	defer c.saveMu.Unlock()
	c.written = nil
	_ = os.Remove(statePath(c.Dir, c.id)) // a file that remains only makes the next agent ask the servers
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, retired = c.needsLocked(last); retired {
		if delete(c.controllers, c.id); c.interrupt != nil {
			c.interrupt()
		}
	}
	return true, retired
}

func (c *controller) needsLocked(last step) (busy, unneeded bool) {
	s, v := c.situationLocked(), c.saved.Record
	busy = last != stepNone || decide(s) != stepNone || s.InUse || c.failure != nil || c.checkWanted || c.flushing ||
		c.copying.Load() || time.Since(c.neededAt) < idleTimeout
	return busy, !busy && !c.awaitsRecord && c.mover == nil && (v == nil || v.NodeID != c.Self)
}

func (c *controller) situationLocked() situation {
	saved := &c.saved
	s := situation{Held: saved.Held, Opened: saved.Opened != nil, InUse: len(saved.Allocs)+len(c.leases) > 0, Running: len(saved.Allocs) > 0}
	s.Exists = saved.Opened == nil || saved.Opened.holds(saved.Record)
	if s.Armed = saved.Watchdog != nil; saved.Record != nil {
		claim := saved.Record.Sharing.ClaimOf(c.Self)
		s.Granted, s.Promised = claim.Mode, claim.Watchdog > 0
		s.UnknownUsers = !c.knowsUsers && saved.Record.Share != nil
	}
	modes := slices.Collect(maps.Values(saved.Allocs))
	for l := range c.leases {
		modes = append(modes, l.mode)
	}
	for _, mode := range modes {
		if !s.Wanted.Includes(mode) {
			s.Wanted = mode
		}
	}
	return s
}

// forgetFinishedAllocs asks the host without the lock, because the host calls IsLeased with its own.
func (c *controller) forgetFinishedAllocs() {
	c.mu.Lock()
	allocs := slices.Collect(maps.Keys(c.saved.Allocs))
	c.mu.Unlock()
	allocs = slices.DeleteFunc(allocs, c.host.IsActive)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range allocs {
		delete(c.saved.Allocs, id)
	}
}

// adoptUsers covers a file that was lost while tasks were using the volume. Their claim would be released
// otherwise.
func (c *controller) adoptUsers(v *cluster.Volume) {
	var users []*cluster.Allocation
	if v.Share.Type == cluster.SharePath || c.isMounted(c.mountPoint()) {
		users = c.host.RunningUsers(*v)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.knowsUsers = true
	for _, a := range users {
		c.addUserLocked(a.ID, v.WriteModeOf(a.Group(), int(a.Index)).Claim())
		c.saved.Opened = cmp.Or(c.saved.Opened, locationOf(v))
	}
}

// addUserLocked records an allocation, or with a zero ID an operation.
func (c *controller) addUserLocked(alloc cluster.ID, mode cluster.ClaimMode) {
	c.admissions++
	if !c.saved.Held.Includes(mode) {
		c.saved.Held = mode
	}
	if c.saved.Allocs == nil {
		c.saved.Allocs = map[cluster.ID]cluster.ClaimMode{}
	}
	if !alloc.IsZero() {
		c.saved.Allocs[alloc] = mode
	}
}

// step performs the next step, and returns it. A flush is only started, with background.
func (c *controller) step(ctx context.Context, background func(func())) (step, error) {
	done, err := c.takeTurn(ctx)
	if err != nil {
		return stepNone, err
	}
	defer done()
	c.forgetFinishedAllocs()
	c.mu.Lock()
	s, record := c.situationLocked(), c.saved.Record
	next := decide(s)
	if next == stepFlush { // under the same lock, because a flush that finishes changes the situation
		c.startFlushLocked(ctx, s, background)
	} else {
		c.flushErrors = 0
	}
	c.mu.Unlock()
	switch next {
	case stepAdopt:
		c.adoptUsers(record)
	case stepAbandon:
		err = c.abandon(ctx, "it was deleted, or has moved")
	case stepReassert:
		err = c.reassert(ctx, s.Held)
	case stepDisarm:
		err = c.disarm(ctx)
	case stepNone:
		err = c.arm(ctx, nil) // its writers may have changed
	case stepLower:
		_, err = c.ask(ctx, api.SelfShareRequest{Lower: &api.ClaimLowering{Mode: s.Held, Generation: record.Sharing.ClaimOf(c.Self).Generation}})
	case stepClose:
		err = c.close(ctx, false)
	}
	return next, err
}

// reassert records that this node may write, after its claim was released or lost in a recovery. The
// operations in progress fail, because another node may have written meanwhile.
func (c *controller) reassert(ctx context.Context, mode cluster.ClaimMode) error {
	c.cancelLeases("this node has lost its claim", func(l *lease) bool { return l.mode != cluster.ClaimNone })
	response, err := c.ask(ctx, api.SelfShareRequest{Grant: c.grant(mode)})
	if err != nil || response.Refusal == "" {
		return err
	}
	return c.abandon(ctx, "this node has lost its claim: "+response.Refusal)
}

// abandon kills the volume's users, and drops as many of their cached writes as the kernel allows.
func (c *controller) abandon(ctx context.Context, reason string) error {
	c.cancelLeases(reason, func(*lease) bool { return true })
	c.mu.Lock()
	allocs := slices.Collect(maps.Keys(c.saved.Allocs))
	c.mu.Unlock()
	for _, id := range allocs {
		c.host.Fail(id, "a shared volume is unavailable: "+reason)
	}
	if len(allocs) > 0 {
		c.log.Warn("killing the tasks of a shared volume", "why", reason)
	}
	return c.close(ctx, true)
}

// close unmounts the share. The caller holds the turn.
func (c *controller) close(ctx context.Context, force bool) error {
	if err := c.checks.run(ctx, responseTimeout, request{Action: actionUnmount, MountPoint: c.mountPoint(), Force: force}).err(); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.saved.Opened, c.saved.Held, c.saved.Allocs = nil, cluster.ClaimNone, nil
	return nil
}

// startFlushLocked reduces Held once the writes so far have reached the share, unless a user was
// admitted meanwhile.
func (c *controller) startFlushLocked(ctx context.Context, s situation, background func(func())) {
	if !s.Held.Writes() {
		c.saved.Held = s.Wanted
		c.signal()
		return
	}
	if c.flushing {
		return
	}
	at, admissions := c.saved.Opened, c.admissions
	c.flushing = true
	background(func() {
		err := c.flushes.run(ctx, flushTimeout, c.flushRequest(at)).err()
		if err != nil && ctx.Err() == nil {
			c.log.Warn("cannot flush a shared volume, so this node keeps its claim; retrying", "err", err)
			c.noteFlushError(&at.Share, err)
			timeutil.Sleep(ctx, checkInterval/3)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.flushing = false; err == nil && c.admissions == admissions && c.saved.Held.Includes(s.Wanted) {
			c.saved.Held = s.Wanted
		}
		c.signal()
	})
}

func (c *controller) flushRequest(at *location) request {
	return request{Action: actionFlush, Share: &at.Share, MountPoint: c.mountPoint(), Identity: at.Identity}
}

// reportContent stores the flags of the volume's files in its record.
func (c *controller) reportContent(incomplete, owned bool) error {
	_, err := c.ask(context.Background(), api.SelfShareRequest{Content: &api.ShareContent{Incomplete: incomplete, Owned: owned}})
	return err
}
