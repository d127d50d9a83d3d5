// This file implements retries and failover between the backends of a service.

package ingress

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

const (
	maxBackendsPerRound = 4 // distinct backends to try before the next round or giving up
	// restartTimeout is how long a request waits when all backends refuse connections but have
	// responded recently. Such backends are probably restarting or being replaced.
	restartTimeout      = 3 * time.Second
	recentSuccessWindow = 10 * time.Second
	restartPollInterval = 100 * time.Millisecond
)

// retryState selects the backends for the attempts of one request, always from the current backend
// set.
type retryState struct {
	pool  *backendPool
	wake  func(route.Group)
	tried []*backend // in this round
	count int        // attempts in all rounds

	minAttempts int // set by the retry middleware
	interval    time.Duration

	deadline time.Time // zero until the wait for a restart begins
}

// next returns the backend for the next attempt, preferring the one that prefer returns. The
// backend is nil if no attempt is left.
func (s *retryState) next(ctx context.Context, prefer func(*backendSet) *backend) (*backendSet, *backend) {
	for {
		set := s.pool.waitForBackends(ctx, s.wake)
		if len(set.backends) == 0 {
			return set, nil
		}
		if len(s.tried) < maxBackendsPerRound {
			e := prefer(set)
			if e == nil || slices.Contains(s.tried, e) {
				e = set.pickBackend(s.tried)
			}
			if e != nil {
				s.tried, s.count = append(s.tried, e), s.count+1
				return set, e
			}
		}
		if !s.waitForNextRound(ctx, set) {
			return set, nil
		}
		s.tried = s.tried[:0]
	}
}

// waitForNextRound reports whether another round of attempts is worthwhile, and if so waits before
// it.
func (s *retryState) waitForNextRound(ctx context.Context, set *backendSet) bool {
	pause := s.interval
	switch {
	case s.count < s.minAttempts:
		s.interval *= 2
	case s.deadline.IsZero() && !slices.ContainsFunc(s.tried, (*backend).wasRecentlyUp):
		return false
	default:
		if s.deadline.IsZero() {
			if s.deadline = time.Now().Add(restartTimeout); set.Wakes != nil {
				s.deadline = time.Now().Add(recentSuccessWindow) // the group's first backend may still be starting
			}
		}
		if time.Now().After(s.deadline) {
			return false
		}
		pause = restartPollInterval
	}
	select {
	case <-time.After(pause):
	case <-set.changed:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// wasRecentlyUp reports whether the backend is ejected but responded recently.
func (b *backend) wasRecentlyUp() bool {
	return b.isEjected() && time.Since(time.Unix(0, b.lastSuccess.Load())) < recentSuccessWindow
}
