package work

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Fence kills allocations when the node has lost the servers for too long, whatever becomes of this process. Its
// methods may be called concurrently and return within the context.
type Fence interface {
	// Guard says that the lease of the allocations was renewed by a request that was sent at that time of Boottime.
	// It returns those that were killed because their time had passed, be it long ago: a renewal does not undo it.
	Guard(ctx context.Context, sent time.Duration, allocs map[cluster.ID]Guarded) (expired []cluster.ID, err error)
	// Unguard ends the guard over allocations that do not need it any more. Others are not harmed.
	Unguard(ctx context.Context, allocs []cluster.ID) error
}

// Guarded says how an allocation is guarded.
type Guarded struct {
	After      time.Duration // it is killed when its lease is this old
	Containers bool          // some of its tasks may not be children of the supervisor: only those of raw_exec surely are
}

// fenceTimeout is how long a heartbeat waits for the fence.
const fenceTimeout = time.Second

// errNoFence is why an allocation is not started on a node without a fence.
var errNoFence = errors.New("stop_on_client_after requires the supervisor, and this agent runs without one: start it with `cluster agent`")

// errLeaseExpired is why a fallen allocation is not started.
var errLeaseExpired = errors.New("the node was disconnected from the servers for longer than stop_on_client_after")

// errStopRequested is why an allocation is not started of which the servers said meanwhile that it should stop.
var errStopRequested = errors.New("the servers requested that it stop")

// fenceState is what the node has told its fence.
type fenceState struct {
	sent       time.Duration // when the newest renewal that the leader has confirmed was sent
	hasLease   bool          // there was one
	leased     chan struct{} // closed then
	assigned   chan struct{} // closed when the servers have said what they want of the node, the first time
	registered map[cluster.ID]bool
	reconciled bool // what a process before this one had guarded was gone through

	graceEnd time.Time // of assignmentGrace; zero until a task needs a volume
}

// fenceSpecOf says how the allocation is to be guarded; false: not at all.
func fenceSpecOf(a *cluster.Allocation) (Guarded, bool) {
	g := a.Group()
	if g == nil || g.Disconnect == nil || g.Disconnect.StopOnClientAfter <= 0 {
		return Guarded{}, false
	}
	spec := Guarded{After: g.Disconnect.StopOnClientAfter}
	for i := range g.Tasks {
		spec.Containers = spec.Containers || !slices.Contains([]string{"raw_exec", "wait"}, g.Tasks[i].Driver)
	}
	return spec, true
}

// renewFence tells the fence that the leader has renewed the node's lease.
func (n *Node) renewFence(ctx context.Context, sent time.Duration) {
	wanted, stale := map[cluster.ID]Guarded{}, []cluster.ID{}
	n.fenceMu.Lock()
	n.fence.sent = max(n.fence.sent, sent)
	if !n.fence.hasLease {
		n.fence.hasLease = true
		close(n.fence.leased)
	}
	for _, r := range n.allRunners() {
		rec := r.record()
		spec, ok := fenceSpecOf(rec.Alloc)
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

// addToFence has the fence guard allocations. Those that have fallen end.
func (n *Node) addToFence(ctx context.Context, sent time.Duration, allocs map[cluster.ID]Guarded) (expired map[cluster.ID]bool, err error) {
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
		n.group.Go(func() { r.post(live, func() { r.setRecord(r.rec.withFenced(now()), persistSync) }) })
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

// fenceBeforeStart has an allocation guarded before a task of it is started. It waits for the first lease of this process, and for the first
// word of what the servers want: what is on record may have been given to another node since, and a machine that was started anew
// has a fence that remembers nothing.
func (n *Node) fenceBeforeStart(ctx context.Context, a *cluster.Allocation) error {
	spec, ok := fenceSpecOf(a)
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
	if r := n.runner(a.ID); r != nil && (r.record().Alloc.Terminal() || r.record().Orphan) {
		return errStopRequested
	}
	n.fenceMu.Lock()
	sent := n.fence.sent
	n.fenceMu.Unlock()
	expired, err := n.addToFence(ctx, sent, map[cluster.ID]Guarded{a.ID: spec})
	if err == nil && expired[a.ID] {
		err = errLeaseExpired
	}
	return err
}

// withFenced is the record after the fence has killed the allocation for good.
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
