package server

import (
	"context"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// leaseTable remembers when this server last heard of each node. Nodes renew them with every server, so that a new leader
// need not wait. Losing them does no harm: a lease that was never renewed here began when leadership did.
type leaseTable struct {
	mu          sync.Mutex // guards what follows
	since       time.Time  // when leadership began, or this server stood still
	seen        map[cluster.ID]leaseRenewal
	pendingDown map[cluster.ID]chan struct{} // nodes that are being given up; closed when that is decided
}

// beginMarkDown reports whether the node has not been heard of after that time. If so, whoever hears of it from now on waits for
// the verdict, which the returned function says is there: no lease is renewed that a decision on its way overrules.
func (l *leaseTable) beginMarkDown(id cluster.ID, after time.Time) (decided func(), silent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seen[id].at.After(after) || l.since.After(after) || l.pendingDown[id] != nil {
		return nil, false
	}
	if l.pendingDown == nil {
		l.pendingDown = map[cluster.ID]chan struct{}{}
	}
	done := make(chan struct{})
	l.pendingDown[id] = done
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.pendingDown, id)
		close(done)
	}, true
}

// awaitMarkDown returns when the node is not about to be given up, or when ctx ends.
func (l *leaseTable) awaitMarkDown(ctx context.Context, id cluster.ID) {
	l.mu.Lock()
	done := l.pendingDown[id]
	l.mu.Unlock()
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// leaseRenewal is when a node's lease was renewed last, and when by the node itself; not direct is what other servers heard of it.
type leaseRenewal struct{ at, direct time.Time }

// startTerm is the beginning of a term of leadership.
func (l *leaseTable) startTerm(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since = now
}

// resetAll gives every node a new lease.
func (l *leaseTable) resetAll(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.since, l.seen = now, nil
}

// renew is for a node that was heard of by this server.
func (l *leaseTable) renew(id cluster.ID, now time.Time) { l.put(id, now, true) }

// renewRelayed is for a node that another server has heard of.
func (l *leaseTable) renewRelayed(id cluster.ID, now time.Time) { l.put(id, now, false) }

func (l *leaseTable) put(id cluster.ID, now time.Time, direct bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seen == nil {
		l.seen = map[cluster.ID]leaseRenewal{}
	}
	r := l.seen[id]
	r.at = now
	if direct {
		r.direct = now
	}
	l.seen[id] = r
}

// isRelayedOnly reports whether the node's lease is renewed through other servers alone, and would have lapsed without them.
func (l *leaseTable) isRelayedOnly(id cluster.ID, ttl time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	r, ok := l.seen[id]
	return ok && r.at.Sub(r.direct) >= ttl
}

// lastRenewal is when the node was last heard of.
func (l *leaseTable) lastRenewal(id cluster.ID) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r, ok := l.seen[id]; ok {
		return r.at
	}
	return l.since
}

// leadingFor is for how long this server has led, or trusted what it hears.
func (l *leaseTable) leadingFor(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return now.Sub(l.since)
}

// registrationGrace is how long a node may take from being heard of to being known.
const registrationGrace = time.Minute

// prune drops the leases of nodes that are not known any more, but not of those that are about to be: they would begin in silence.
func (l *leaseTable) prune(known func(cluster.ID) bool, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, r := range l.seen {
		if !known(id) && now.Sub(r.at) > registrationGrace {
			delete(l.seen, id)
		}
	}
}

// leadershipCache remembers when the other servers confirmed last that this one leads.
type leadershipCache struct {
	lock       chan struct{} // has room for one, who may look at asked and asks for all
	verifiedAt time.Time
}

func newLeadershipCache() *leadershipCache { return &leadershipCache{lock: make(chan struct{}, 1)} }

// leadershipCacheTTL is how long a confirmation of leadership counts for leases: those who fence their work off by a lease wait
// longer than that beyond its end.
const leadershipCacheTTL = 300 * time.Millisecond

// verify reports whether leadership was confirmed a moment ago, or is now.
func (c *leadershipCache) verify(ctx context.Context, confirm func(context.Context) error) bool {
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return false
	}
	now := time.Now()
	if now.Sub(c.verifiedAt) < leadershipCacheTTL {
		return true
	}
	if confirm(ctx) != nil {
		return false
	}
	c.verifiedAt = now
	return true
}
