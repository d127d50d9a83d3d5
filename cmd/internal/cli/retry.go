package cli

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/rollout/transient"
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

// The limits for reconnecting to an agent; see package transient.
const (
	ReconnectTimeout = transient.ReconnectTimeout
	MinBackoff       = transient.MinBackoff
	MaxBackoff       = transient.MaxBackoff
)

// IsTransient reports whether a retry of a request might succeed; see [transient.Is].
func IsTransient(err error) bool { return transient.Is(err) }
