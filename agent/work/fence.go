// This file implements fencing: stopping allocations on a disconnected node.

package work

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Fence kills allocations when the node has been disconnected from the servers for longer than
// stop_on_client_after, even if this process hangs or dies. Its methods may be called concurrently,
// and return when the context is done.
type Fence interface {
	// Guard renews the lease of the allocations. sent is the Boottime at which the renewing
	// heartbeat was sent. It returns all allocations that were killed because their lease expired,
	// however long ago: a renewal does not undo that.
	Guard(ctx context.Context, sent time.Duration, allocs map[cluster.ID]FenceSpec) (expired []cluster.ID, err error)
	// Unguard removes allocations from the fence. It ignores unknown ones.
	Unguard(ctx context.Context, allocs []cluster.ID) error
}

// FenceSpec holds the fencing parameters of an allocation.
type FenceSpec struct {
	After      time.Duration // the allocation is killed when its lease is this old
	Containers bool          // some tasks may not be children of the supervisor, as those of raw_exec are
}

// fenceTimeout is how long a heartbeat waits for the fence.
const fenceTimeout = time.Second

// errNoFence prevents an allocation that needs a fence from starting on a node without one.
var errNoFence = errors.New("stop_on_client_after requires the supervisor, and this agent runs without one: start it with `cluster agent`")

// errLeaseExpired prevents an allocation that the fence has killed from starting.
var errLeaseExpired = errors.New("the node was disconnected from the servers for longer than stop_on_client_after, or the lease of a shared volume")

// errStopRequested aborts the start of an allocation that the servers have stopped in the meantime.
var errStopRequested = errors.New("the servers requested that it stop")

// fenceState tracks the node's lease and what is registered with the Fence.
type fenceState struct {
	sent       time.Duration // when the newest heartbeat that the leader confirmed was sent
	hasLease   bool          // the leader has confirmed a heartbeat
	leased     chan struct{} // closed when hasLease is set
	renewed    chan struct{} // closed and replaced when sent is updated
	assigned   chan struct{} // closed after the first assignments are applied
	registered map[cluster.ID]bool
	reconciled bool // the previous agent's registrations have been cleaned up

	graceEnd time.Time // end of assignmentGrace; zero until a task waits for it
}

// fenceSpecOf returns the allocation's fencing parameters, and whether it needs a fence: for
// stop_on_client_after, or because its claim on a shared volume expires.
func (n *Node) fenceSpecOf(a *cluster.Allocation) (spec FenceSpec, needed bool) {
	g := a.Group()
	if g != nil && g.Disconnect != nil {
		spec.After = max(0, g.Disconnect.StopOnClientAfter)
	}
	if g != nil && len(g.Volumes) > 0 && n.config.Shares != nil && n.config.Shares.IsLeased(a.ID) {
		spec.After = min(cmp.Or(spec.After, cluster.ShareLease), cluster.ShareLease)
	}
	if spec.After == 0 {
		return spec, false
	}
	for i := range g.Tasks {
		spec.Containers = spec.Containers || !slices.Contains([]string{"raw_exec", "wait"}, g.Tasks[i].Driver)
	}
	return spec, true
}

// renewFence reports to the fence that the leader has renewed the node's lease.
func (n *Node) renewFence(ctx context.Context, sent time.Duration) {
	if n.config.Shares != nil {
		renewal, cancel := context.WithTimeout(ctx, fenceTimeout)
		n.config.Shares.Renew(renewal, sent)
		cancel()
	}
	wanted, stale := map[cluster.ID]FenceSpec{}, []cluster.ID{}
	n.fenceMu.Lock()
	n.fence.sent = max(n.fence.sent, sent)
	close(n.fence.renewed)
	n.fence.renewed = make(chan struct{})
	if !n.fence.hasLease {
		n.fence.hasLease = true
		close(n.fence.leased)
	}
	for _, r := range n.allRunners() {
		rec := r.record()
		spec, ok := n.fenceSpecOf(rec.Alloc)
		switch {
		case ok && !rec.isDone():
			wanted[r.id] = spec
		case n.fence.registered[r.id] || !n.fence.reconciled:
			stale = append(stale, r.id)
		}
	}
	n.fenceMu.Unlock()
	if n.config.Fence == nil || len(wanted)+len(stale) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, fenceTimeout)
	defer cancel()
	n.removeFromFence(ctx, stale)
	n.addToFence(ctx, sent, wanted)
}

// addToFence registers or renews allocations with the fence, and stops those that have expired.
func (n *Node) addToFence(ctx context.Context, sent time.Duration, allocs map[cluster.ID]FenceSpec) (expired map[cluster.ID]bool, err error) {
	if len(allocs) == 0 {
		return nil, nil
	}
	ids, err := n.config.Fence.Guard(ctx, sent, allocs)
	if err != nil {
		n.log.Warn("cannot report the lease renewal to the supervisor; allocations with stop_on_client_after may be killed", "err", err)
		return nil, err
	}
	n.fenceMu.Lock()
	for id := range maps.Keys(allocs) {
		n.fence.registered[id] = true
	}
	n.fenceMu.Unlock()
	expired = map[cluster.ID]bool{}
	var unknown []cluster.ID
	for _, id := range ids {
		expired[id] = true
		r := n.runner(id)
		if r == nil {
			unknown = append(unknown, id)
			continue
		}
		n.mu.Lock()
		live := n.runCtx
		n.mu.Unlock()
		n.group.Go(func() { r.post(live, func() { r.setRecord(r.rec.withFenced(r.now()), persistSync) }) })
	}
	n.removeFromFence(ctx, unknown)
	return expired, nil
}

func (n *Node) removeFromFence(ctx context.Context, ids []cluster.ID) {
	if len(ids) > 0 {
		if err := n.config.Fence.Unguard(ctx, ids); err != nil {
			n.log.Warn("cannot remove a finished allocation from the fence", "err", err)
			return
		}
	}
	n.fenceMu.Lock()
	defer n.fenceMu.Unlock()
	n.fence.reconciled = true
	for _, id := range ids {
		delete(n.fence.registered, id)
	}
}

// heartbeatTimes returns the time between heartbeats, and the timeout of one. Allocations with a
// fence need the short ones, because they are killed when the lease is older than their limit.
func (n *Node) heartbeatTimes() (interval, timeout time.Duration) {
	interval, timeout = n.relaxedHeartbeatTimes()
	if (interval > n.config.Heartbeat || timeout > heartbeatTimeout) && n.hasFencedAllocs() {
		return n.config.Heartbeat, heartbeatTimeout
	}
	return interval, timeout
}

// relaxedHeartbeatTimes is heartbeatTimes for a node without fenced allocations.
func (n *Node) relaxedHeartbeatTimes() (interval, timeout time.Duration) {
	if n.config.RelaxedHeartbeat != nil {
		interval, timeout = n.config.RelaxedHeartbeat()
	}
	return max(interval, n.config.Heartbeat), max(timeout, heartbeatTimeout)
}

func (n *Node) hasFencedAllocs() bool {
	return n.config.Shares != nil && n.config.Shares.IsArmed() || slices.ContainsFunc(n.allRunners(), func(r *allocRunner) bool {
		_, fenced := n.fenceSpecOf(r.record().Alloc)
		return fenced && !r.record().isDone()
	})
}

// refreshRelaxedLease renews the lease now if heartbeats are relaxed, because it may be older than
// the limit of the first allocation with a fence. It gives up after the heartbeat timeout.
func (n *Node) refreshRelaxedLease(ctx context.Context) {
	interval, timeout := n.relaxedHeartbeatTimes()
	if interval == n.config.Heartbeat {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	n.fenceMu.Lock()
	renewed := n.fence.renewed
	n.fenceMu.Unlock()
	n.wakeHeartbeatLoop()
	select {
	case <-renewed:
	case <-ctx.Done():
	}
}

// fenceBeforeStart registers an allocation with the fence before one of its tasks starts. It waits
// for this process's first lease and first assignments: an allocation from the journal may have
// been rescheduled since, and the fence is empty after a reboot.
func (n *Node) fenceBeforeStart(ctx context.Context, a *cluster.Allocation) error {
	spec, ok := n.fenceSpecOf(a)
	if !ok {
		return nil
	}
	if n.config.Fence == nil {
		return errNoFence
	}
	for _, known := range []<-chan struct{}{n.fence.assigned, n.fence.leased} {
		select {
		case <-known:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	n.refreshRelaxedLease(ctx)
	if r := n.runner(a.ID); r != nil && (r.record().Alloc.Terminal() || r.record().Orphan) {
		return errStopRequested
	}
	n.fenceMu.Lock()
	sent := n.fence.sent
	n.fenceMu.Unlock()
	expired, err := n.addToFence(ctx, sent, map[cluster.ID]FenceSpec{a.ID: spec})
	if err == nil && expired[a.ID] {
		err = errLeaseExpired
	}
	return err
}

// withFenced records that the fence has killed the allocation permanently.
func (r allocRecord) withFenced(now int64) allocRecord {
	if r.Fenced || r.isDone() {
		return r
	}
	r = r.editTasks(func(_ int, t *taskRecord) {
		if t.State != cluster.TaskDead {
			t.addEvent(now, cluster.EventKilling, &cluster.EventDetails{Message: errLeaseExpired.Error()})
		}
	})
	r.Fenced = true
	return r
}
