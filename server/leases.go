// This file tracks the heartbeat leases of nodes.

package server

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// leaseTable records when this server last heard from each node. Nodes renew their leases with
// every server, so that a new leader need not wait. Losing the table is harmless: a lease that was
// never renewed here counts from the start of leadership.
type leaseTable struct {
	mu    sync.Mutex // guards the fields below
	since time.Time  // start of leadership, or end of the last stall of this server
	seen  map[cluster.ID]leaseRenewal
	// pendingDown has a channel for each node being marked down, closed when that is decided.
	pendingDown map[cluster.ID]chan struct{}
}

// beginMarkDown reports whether the node has been silent since the given time. If so, its
// heartbeats block until the caller calls decided, so that no renewal is confirmed that the pending
// decision would override.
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

// awaitMarkDown returns when the node is no longer being marked down, or when ctx is done.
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

// leaseRenewal holds the time of a node's last renewal, and of its last renewal that was not
// relayed by another server.
type leaseRenewal struct{ at, direct time.Time }

// startTerm records the start of a term of leadership.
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

// renew records a heartbeat that this server received directly.
func (l *leaseTable) renew(id cluster.ID, now time.Time) { l.put(id, now, true) }

// renewRelayed records a heartbeat that another server relayed.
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

// isRelayedOnly reports whether the node's lease would have expired without relayed heartbeats.
func (l *leaseTable) isRelayedOnly(id cluster.ID, ttl time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	r, ok := l.seen[id]
	return ok && r.at.Sub(r.direct) >= ttl
}

// lastRenewal returns the time of the node's last heartbeat.
func (l *leaseTable) lastRenewal(id cluster.ID) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r, ok := l.seen[id]; ok {
		return r.at
	}
	return l.since
}

// leadingFor returns the time since this server became the leader or last reset all leases.
func (l *leaseTable) leadingFor(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return now.Sub(l.since)
}

// registrationGrace is how long a node may take from a heartbeat to appearing in the state.
const registrationGrace = time.Minute

// prune drops the leases of unknown nodes. It keeps those of nodes that may be about to register,
// which would otherwise start with an expired lease.
func (l *leaseTable) prune(known func(cluster.ID) bool, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.seen, func(id cluster.ID, r leaseRenewal) bool {
		return !known(id) && now.Sub(r.at) > registrationGrace
	})
}

// leadershipCache caches the last successful leadership verification.
type leadershipCache struct {
	lock       chan struct{} // has capacity 1; its holder may use verifiedAt and verifies on behalf of all callers
	verifiedAt time.Time
}

func newLeadershipCache() *leadershipCache { return &leadershipCache{lock: make(chan struct{}, 1)} }

// leadershipCacheTTL is how long a leadership verification is valid for lease renewals. Fencing by
// lease waits longer than this after the lease expires.
const leadershipCacheTTL = 300 * time.Millisecond

// verify reports whether this server is the leader. It calls confirm unless a recent verification
// is cached.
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
