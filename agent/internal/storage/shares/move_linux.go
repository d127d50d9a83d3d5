// This file copies a volume to another storage class; see cluster.ClassMove.

package shares

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// moveBackoff is the time between attempts, each of which copies everything again.
var moveBackoff = timeutil.Backoff{Min: time.Second, Max: 5 * time.Minute}

// mover runs one move.
type mover struct {
	*controller
	moveID   cluster.ID
	cancel   context.CancelFunc
	slot     helperSlot
	progress cluster.VolumeProgress // guarded by Manager.mu
}

// syncMover starts or ends the mover, so that one runs while the record has a move for this node.
func (c *controller) syncMover(ctx context.Context, background func(func())) {
	c.mu.Lock()
	defer c.mu.Unlock()
	v := c.saved.Record
	wanted := v != nil && v.ClassMove.Active() && v.NodeID == c.Self
	switch {
	case c.mover != nil && (!wanted || c.mover.moveID != v.ClassMove.ID):
		c.mover.cancel()
	case c.mover == nil && wanted:
		ctx, cancel := context.WithCancel(ctx)
		m := &mover{controller: c, moveID: v.ClassMove.ID, cancel: cancel, slot: c.newSlot()}
		c.mover = m
		background(func() {
			defer cancel()
			m.run(ctx)
			c.mu.Lock()
			defer c.mu.Unlock()
			c.mover = nil
			c.signal()
		})
	}
}

func (m *mover) targetMountPoint() string { return m.mountPoint() + "-move" }

func (m *mover) run(ctx context.Context) {
	for delay := moveBackoff.Min; ctx.Err() == nil; delay = moveBackoff.Next(delay) {
		err := m.attempt(ctx)
		m.slot.run(context.WithoutCancel(ctx), time.Second, request{Action: actionUnmount, MountPoint: m.targetMountPoint(), Force: err != nil})
		m.host.Publish()
		if err == nil || ctx.Err() != nil {
			return
		}
		m.log.Warn("cannot move a volume to another class", "err", err)
		m.setProgress(func(p *cluster.VolumeProgress) { p.Fault = err.Error() })
		_, _ = m.report(ctx, api.ClassMoveReport{Fault: err.Error()}) // the next attempt reports again
		timeutil.Sleep(ctx, delay)
	}
}

func (m *mover) setProgress(change func(*cluster.VolumeProgress)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.progress)
}

// report returns the record as the report has left it.
func (m *mover) report(ctx context.Context, report api.ClassMoveReport) (*cluster.Volume, error) {
	report.ID = m.moveID
	response, err := m.ask(ctx, api.SelfShareRequest{Move: &report})
	return response.Volume, err
}

// isCurrent reports whether the record, which can be nil, still has this move in progress.
func (m *mover) isCurrent(v *cluster.Volume) bool {
	return v != nil && v.ClassMove.Active() && v.ClassMove.ID == m.moveID
}

// attempt copies the volume from the start. It returns nil once the move has ended, in any way.
//
// It removes the target first. That would be the volume's data if an earlier attempt's last report
// arrived late, so the servers store a report of this attempt before anything else happens.
func (m *mover) attempt(ctx context.Context) error {
	if m.copying.Load() {
		return errors.New("an earlier copy still waits for a share that does not respond")
	}
	response, err := m.ask(ctx, api.SelfShareRequest{Move: &api.ClassMoveReport{ID: m.moveID, Restart: true}, WantsCredentials: true})
	v := response.Volume
	if err != nil || !m.isCurrent(v) {
		return err
	}
	source, release, err := m.openSource(ctx, v)
	if err != nil {
		return err
	}
	defer release()
	target, done, err := m.createTarget(ctx, v, source, response)
	if err != nil {
		return err
	}
	done.Attempt = v.ClassMove.Attempt
	helper, err := startCopier(ctx, nil)
	if err != nil {
		return err
	}
	defer m.trackCopy(helper.close)()
	m.setProgress(func(p *cluster.VolumeProgress) {
		*p = cluster.VolumeProgress{Doing: "copying while tasks keep running"}
	})
	if err := m.copyWith(ctx, v, helper, copyRequest{copyLive, source, target}); err != nil {
		if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) { // other volumes need the space until the retry
			_, _, _ = m.createTarget(ctx, v, source, response) // the retry reports its error
		}
		return err
	}
	if now, err := m.report(ctx, api.ClassMoveReport{Done: cluster.MoveCopying, Attempt: done.Attempt}); err != nil || !m.isCurrent(now) {
		return err
	}
	unlock, err := m.lockSource(ctx, v)
	if err != nil {
		return err
	}
	defer unlock()
	m.setProgress(func(p *cluster.VolumeProgress) { p.Doing = "copying the remaining changes" })
	if err := m.copyWith(ctx, v, helper, copyRequest{copyFinal, source, target}); err != nil {
		return err
	}
	_, err = m.report(ctx, done) // package nodevolumes then completes or removes the local copy
	return err
}

// openSource returns the directory that has the volume's data.
func (m *mover) openSource(ctx context.Context, v *cluster.Volume) (path string, release func() error, err error) {
	store, release := m.local, func() error { return nil }
	if v.Share != nil {
		if store, release, err = m.Use(ctx, v.ID, work.ShareUse{}); err != nil {
			return "", nil, err
		}
	}
	stored, err := store.Volume(v.ID)
	if err == nil {
		err = store.Readable(v.ID)
	}
	if err != nil {
		return "", nil, errors.Join(err, release())
	}
	return stored.HostPath, release, nil
}

// createTarget returns an empty directory in the new class, and the report that makes it the volume's.
func (m *mover) createTarget(ctx context.Context, v *cluster.Volume, source string, response api.SelfShareResponse) (string, api.ClassMoveReport, error) {
	move, done := v.ClassMove, api.ClassMoveReport{Done: cluster.MoveFinal}
	if move.Share == nil {
		local := cluster.Volume{ID: v.ID, Namespace: v.Namespace, Name: v.Name, NodeID: m.Self, CreateTime: v.CreateTime, Parameters: v.Parameters,
			RequestedCapabilities: v.SingleNodeCapabilities(), RequestedCapacityMinBytes: v.RequestedCapacityMinBytes, Move: &cluster.VolumeMove{To: m.Self}}
		if err := errors.Join(m.local.CompleteMoveOut(v.ID), m.local.AbortMoveIn(v.ID)); err != nil {
			return "", done, err
		}
		created, err := m.local.Create(local)
		m.host.WatchMoves()
		done.HostPath = created.HostPath
		return created.HostPath, done, err
	}
	r := request{Share: move.Share, Credentials: &response.MoveCredentials, Marker: response.MoveMarker, MountPoint: m.targetMountPoint(),
		VolumeID: v.ID, Directory: move.Directory}
	if info, err := os.Stat(source); err == nil && fstree.OwnerOf(info).UID != 0 { // with root_squash, it cannot be set later
		owner := fstree.OwnerOf(info)
		r.Parameters = map[string]string{"uid": strconv.Itoa(owner.UID), "gid": strconv.Itoa(owner.GID)}
	}
	var out result
	// The mount finds a dead share quickly. The test needs space, which an earlier copy may have taken.
	for _, r.Action = range []action{actionMount, actionRemove, actionTest, actionCreate} {
		timeout := responseTimeout
		if r.Action == actionRemove {
			timeout = removalTimeout
		}
		if out = m.slot.run(ctx, timeout, r); out.Code == cluster.CodeInvalid { // the server decides the owner
			r.Parameters = nil
			out = m.slot.run(ctx, timeout, r)
		}
		if out.Failure != "" {
			return "", done, fmt.Errorf("use %s: %w", move.Share, out.err())
		}
	}
	done.Identity = out.Identity
	return dataPath(move.Share, r.MountPoint, move.Directory), done, nil
}

// copyWith has the copier perform a step of the move.
func (m *mover) copyWith(ctx context.Context, v *cluster.Volume, c *copier, r copyRequest) error {
	return m.guarded(ctx, v, func(ctx context.Context) error {
		c.send(r)
		result, err := c.await(ctx, func(bytes int64) { m.setProgress(func(p *cluster.VolumeProgress) { p.Bytes += bytes }) })
		if err == nil && r.Step == copyFinal && result.Warning != "" {
			m.log.Warn("the moved volume differs from the original", "why", result.Warning)
		}
		return err
	})
}

// lockSource waits until the volume's tasks have stopped and flushed their writes. None starts on the
// source afterwards, unless the move is canceled.
func (m *mover) lockSource(ctx context.Context, v *cluster.Volume) (unlock func(), err error) {
	for {
		if unlock, err = m.tryLockSource(ctx, v); err == nil {
			return unlock, nil
		}
		m.setProgress(func(p *cluster.VolumeProgress) { p.Doing = "waiting: " + err.Error() })
		if !timeutil.Sleep(ctx, pollInterval) {
			return nil, context.Cause(ctx)
		}
	}
}

func (m *mover) tryLockSource(ctx context.Context, v *cluster.Volume) (unlock func(), err error) {
	if v.Share == nil {
		return m.host.GiveAway(v.ID)
	}
	m.forgetFinishedAllocs()
	m.mu.Lock()
	running := len(m.saved.Allocs) > 0
	m.mu.Unlock()
	if running { // the servers take a killed task for gone, even if it is stuck in a write
		return nil, errors.New("its tasks on this node have not exited")
	}
	_, release, err := m.Use(ctx, v.ID, work.ShareUse{Claim: cluster.ClaimMaintenance})
	return func() { _ = release() }, err
}
