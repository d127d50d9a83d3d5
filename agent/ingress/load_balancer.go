// This file implements load balancing: weighted power of two choices, with temporary ejection of
// failing backends.

package ingress

import (
	"context"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

// backendPool is the load balancer of one service. It survives configuration updates, so that a
// request in progress sees the new backends.
type backendPool struct {
	name    string
	current atomic.Pointer[backendSet]
	total   atomic.Uint64 // all requests for the service
	open    atomic.Int64  // requests in flight or waiting for a backend
}

// backendSet is an immutable snapshot of a service's backends.
type backendSet struct {
	route.Service
	backends   []*backend
	emptySince time.Time     // when the last backend was removed; zero if that never happened
	changed    chan struct{} // closed when a new set replaces this one
}

// backend is a service instance. The same value is reused by every configuration that contains it.
type backend struct {
	route.Endpoint
	address     string
	cookieValue string // identifies the backend in sticky session cookies
	requestStats
	idleConns    connPool
	lastError    atomic.Pointer[backendError] // nil if there has been no error
	lastSuccess  atomic.Int64                 // in Unix nanoseconds
	ejectedUntil atomic.Int64                 // in Unix nanoseconds; until then other backends are preferred
	unhealthy    atomic.Bool                  // the last health check failed
}

const (
	ejectDuration = 2 * time.Second // after a backend refused a connection
	// wakeTimeout is how long a request waits for the first backend of a group that is scaled to
	// zero.
	wakeTimeout = 30 * time.Second
	// replacementTimeout is how long after the removal of the last backend requests wait for a
	// replacement. Later requests are rejected immediately.
	replacementTimeout = 5 * time.Second
)

func newBackendPool(name string) *backendPool {
	p := &backendPool{name: name}
	p.current.Store(&backendSet{changed: make(chan struct{})})
	return p
}

// update replaces the service's configuration and backends.
func (p *backendPool) update(s route.Service) {
	before := p.current.Load()
	if reflect.DeepEqual(before.Service, s) {
		return
	}
	known := make(map[route.Endpoint]*backend, len(before.backends))
	for _, e := range before.backends {
		known[e.Endpoint] = e
	}
	next := &backendSet{Service: s, changed: make(chan struct{}), backends: make([]*backend, len(s.Endpoints))}
	for i, e := range s.Endpoints {
		if next.backends[i] = known[e]; next.backends[i] == nil {
			next.backends[i] = &backend{Endpoint: e, address: e.Address.String(), cookieValue: stickyCookieValue(e)}
			if s.Wakes != nil && len(before.backends) == 0 { // without a health check it may not be listening yet, so allow retries
				next.backends[i].lastSuccess.Store(time.Now().UnixNano())
			}
		}
	}
	if next.emptySince = before.emptySince; len(next.backends) == 0 && len(before.backends) > 0 {
		next.emptySince = time.Now()
	}
	p.current.Store(next)
	close(before.changed)
	for _, e := range before.backends {
		if !slices.Contains(next.backends, e) {
			e.idleConns.close()
		}
	}
}

// pickBackend selects a backend that is not in tried, or returns nil if there is none. It draws two
// by weight and takes the less loaded one.
func (s *backendSet) pickBackend(tried []*backend) *backend {
	now := time.Now().UnixNano()
	var all [8]*backend
	ready, ejected := all[:0], (*backend)(nil)
next:
	for _, e := range s.backends {
		for _, t := range tried {
			if t == e {
				continue next
			}
		}
		if e.ejectedUntil.Load() > now {
			if ejected == nil || e.ejectedUntil.Load() < ejected.ejectedUntil.Load() {
				ejected = e
			}
			continue
		}
		ready = append(ready, e)
	}
	switch len(ready) {
	case 0:
		return ejected // last resort: it may have recovered
	case 1:
		return ready[0]
	}
	a := pickWeighted(ready, nil)
	if b := pickWeighted(ready, a); b.load() < a.load() {
		return b
	}
	return a
}

// pickWeighted returns a random backend other than except, with a probability proportional to its
// weight.
func pickWeighted(all []*backend, except *backend) *backend {
	sum := 0
	for _, e := range all {
		if e != except {
			sum += e.weight()
		}
	}
	at := rand.IntN(sum)
	for _, e := range all {
		if e == except {
			continue
		}
		if at -= e.weight(); at < 0 {
			return e
		}
	}
	return nil // unreachable
}

func (b *backend) weight() int { return max(b.Weight, 1) }

// load returns the backend's open requests relative to its weight.
func (b *backend) load() float64 { return float64(b.open.Load()) / float64(b.weight()) }

// eject sends requests to other backends for ejectDuration.
func (b *backend) eject() { b.ejectedUntil.Store(time.Now().Add(ejectDuration).UnixNano()) }

// waitForBackends returns the current backend set. If the set is empty, it waits for a backend in
// two cases: the group is scaled to zero, in which case it calls wake, or the service has just lost
// its last backend. The result can still be empty.
func (p *backendPool) waitForBackends(ctx context.Context, wake func(route.Group)) *backendSet {
	l := p.current.Load()
	timeout := replacementTimeout - time.Since(l.emptySince)
	if l.Wakes != nil {
		timeout = wakeTimeout
	}
	if len(l.backends) > 0 || timeout <= 0 {
		return l
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for len(l.backends) == 0 && (l.Wakes != nil || time.Since(l.emptySince) < replacementTimeout) {
		if l.Wakes != nil {
			wake(*l.Wakes)
		}
		select {
		case <-l.changed:
			l = p.current.Load()
		case <-ctx.Done():
			return l
		}
	}
	return l
}

func (b *backend) isEjected() bool { return b.ejectedUntil.Load() > time.Now().UnixNano() }

// backendError records why and when a backend failed to respond.
type backendError struct {
	at  time.Time
	err error
}

// state returns the backend's status and statistics.
func (b *backend) state() EndpointState {
	s := EndpointState{Address: b.address, ID: b.ID, Requests: b.snapshot(), Resting: b.isEjected()}
	if t := b.lastError.Load(); t != nil {
		s.Trouble, s.TroubleAt = t.err.Error(), t.at
	}
	return s
}
