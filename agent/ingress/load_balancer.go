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

// backendPool is a service as requests see it. It outlives feeds, so that whoever has begun with one goes on with the endpoints of the next.
type backendPool struct {
	name    string
	current atomic.Pointer[backendSet]
	total   atomic.Uint64 // requests that have come for it, and those of them
	open    atomic.Int64  // that are under way or wait for an instance
}

// backendSet is what a service has at one moment. It never changes.
type backendSet struct {
	route.Service
	backends   []*backend
	emptySince time.Time     // when the last of them went; zero: there was none
	changed    chan struct{} // closed when there is another
}

// backend is an instance of a service. It is the same in all feeds that have it.
type backend struct {
	route.Endpoint
	address     string
	cookieValue string // in cookies
	requestStats
	idleConns    connPool
	lastError    atomic.Pointer[backendError] // the last one; nil: it had none
	lastSuccess  atomic.Int64                 // when it has answered last: Unix nanoseconds
	ejectedUntil atomic.Int64                 // until when it gets nothing if others can: Unix nanoseconds
	unhealthy    atomic.Bool                  // by its last answer to the question of the service's tags
}

const (
	ejectDuration = 2 * time.Second // of an endpoint that refused a connection
	// wakeTimeout is how long a request waits for the first instance of a group.
	wakeTimeout = 30 * time.Second
	// replacementTimeout is how long after the loss of the last instance requests wait for one in its place. Later they are refused at once.
	replacementTimeout = 5 * time.Second
)

func newBackendPool(name string) *backendPool {
	p := &backendPool{name: name}
	p.current.Store(&backendSet{changed: make(chan struct{})})
	return p
}

// update replaces what the service has.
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
			if s.Wakes != nil && len(before.backends) == 0 { // without a check nobody knows whether it listens already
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

// pickBackend is the endpoint for a request that was not yet sent to those tried; nil if there is none.
func (s *backendSet) pickBackend(tried []*backend) *backend {
	now := time.Now().UnixNano()
	var all [8]*backend
	ready, resting := all[:0], (*backend)(nil)
next:
	for _, e := range s.backends {
		for _, t := range tried {
			if t == e {
				continue next
			}
		}
		if e.ejectedUntil.Load() > now {
			if resting == nil || e.ejectedUntil.Load() < resting.ejectedUntil.Load() {
				resting = e
			}
			continue
		}
		ready = append(ready, e)
	}
	switch len(ready) {
	case 0:
		return resting // better than nothing: it may be back
	case 1:
		return ready[0]
	}
	a := pickWeighted(ready, nil)
	if b := pickWeighted(ready, a); b.load() < a.load() {
		return b
	}
	return a
}

// pickWeighted takes one by chance, but not this: as often as its weight says.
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
	return nil // the sum is theirs
}

func (b *backend) weight() int { return max(b.Weight, 1) }

// load is how busy an endpoint is for its weight.
func (b *backend) load() float64 { return float64(b.open.Load()) / float64(b.weight()) }

// eject has others get requests for a moment.
func (b *backend) eject() { b.ejectedUntil.Store(time.Now().Add(ejectDuration).UnixNano()) }

// waitForBackends returns a lineup that has endpoints, if there is one soon: of a group that can be woken, where wake says that it is asked for, and of one that has
// just lost its last instance.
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

// backendError is why an endpoint did not answer.
type backendError struct {
	at  time.Time
	err error
}

// state is what the endpoint has done.
func (b *backend) state() EndpointState {
	s := EndpointState{Address: b.address, ID: b.ID, Requests: b.snapshot(), Resting: b.isEjected()}
	if t := b.lastError.Load(); t != nil {
		s.Trouble, s.TroubleAt = t.err.Error(), t.at
	}
	return s
}
