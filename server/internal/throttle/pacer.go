// Package throttle spaces out the work that thousands of nodes cause on a server. Go runs goroutines in
// order of arrival, so Raft's heartbeats would otherwise wait behind all of it.
package throttle

import (
	"context"
	"sync"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// pacerBurst is how far the events of a [Pacer] may run ahead of its rate without a delay.
	pacerBurst = 200 * time.Millisecond
	// maxPacerDelay keeps a delay well below the timeouts of requests.
	maxPacerDelay = 5 * time.Second
)

// Pacer delays events that exceed a rate, in order of arrival. It is safe for concurrent use.
type Pacer struct {
	interval time.Duration
	mu       sync.Mutex // guards next
	next     time.Time  // when the next event would be due without the burst
}

// New returns a Pacer for a number of events per second.
func New(rate int) *Pacer { return &Pacer{interval: time.Second / time.Duration(rate)} }

// Wait counts an event, and returns when it is due or ctx is done.
func (p *Pacer) Wait(ctx context.Context) {
	if delay := p.reserve(time.Now()); delay > 0 {
		timeutil.Sleep(ctx, delay)
	}
}

// reserve counts an event, and returns how long it must wait.
func (p *Pacer) reserve(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	ahead := max(p.next.Sub(now), 0)
	if ahead-pacerBurst >= maxPacerDelay {
		return maxPacerDelay
	}
	p.next = now.Add(ahead + p.interval)
	return max(ahead-pacerBurst, 0)
}
