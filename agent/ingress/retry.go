package ingress

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

const (
	maxBackendsPerRound = 4 // of different endpoints, before it begins anew or gives up
	// restartTimeout is how long a request waits for endpoints that all refuse it, if they have answered others a moment ago: they are being replaced, or start again.
	restartTimeout      = 3 * time.Second
	recentSuccessWindow = 10 * time.Second
	restartPollInterval = 100 * time.Millisecond
)

// retryState looks for an endpoint that takes a request, among those of each moment.
type retryState struct {
	pool  *backendPool
	wake  func(route.Group)
	tried []*backend // since it began anew
	count int        // of all attempts

	minAttempts int // at least so many, by the wish of a middleware
	interval    time.Duration

	deadline time.Time // when it gives up; zero while it has not begun to wait
}

// next is the endpoint to try, preferably the one that the function names; nil: there is none left.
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

// waitForNextRound waits until it makes sense to begin anew, and reports whether it does.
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
				s.deadline = time.Now().Add(recentSuccessWindow) // it may be the first one, which is only beginning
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

// wasRecentlyUp reports whether the endpoint refuses, but has answered a moment ago.
func (b *backend) wasRecentlyUp() bool {
	return b.isEjected() && time.Since(time.Unix(0, b.lastSuccess.Load())) < recentSuccessWindow
}
