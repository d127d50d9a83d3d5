package cli

import (
	"context"
	"errors"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// RetryUnavailable retries do for up to 30 seconds while the agent, or a node behind it, is
// unavailable.
func RetryUnavailable[T any](ctx context.Context, do func() (T, error)) (T, error) {
	const timeout, pause = 30 * time.Second, 500 * time.Millisecond
	until := time.Now().Add(timeout)
	for {
		done, err := do()
		if cluster.CodeOf(err) != cluster.CodeUnavailable || time.Now().After(until) {
			return done, err
		}
		if !timeutil.Sleep(ctx, pause) {
			return done, err
		}
	}
}

// ReconnectTimeout is how long a command that follows a change or a log tolerates an unreachable
// agent.
const ReconnectTimeout = time.Minute

// The backoff range for reconnecting to an agent.
const (
	MinBackoff = 100 * time.Millisecond
	MaxBackoff = 2 * time.Second
)

// IsTransient reports whether a retry might succeed.
func IsTransient(err error) bool {
	switch cluster.CodeOf(err) {
	case cluster.CodeUnavailable:
		return true
	case cluster.CodeInternal:
		return !errors.As(err, new(*cluster.Error)) // not a server error: the connection broke
	}
	return false
}
