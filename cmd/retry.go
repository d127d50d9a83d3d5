package cmd

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
)

// retryUnavailable retries do for up to 30 seconds while the agent, or a node behind it, is
// unavailable.
func retryUnavailable[T any](ctx context.Context, do func() (T, error)) (T, error) {
	const timeout, pause = 30 * time.Second, 500 * time.Millisecond
	until := time.Now().Add(timeout)
	for {
		done, err := do()
		if cluster.CodeOf(err) != cluster.CodeUnavailable || time.Now().After(until) {
			return done, err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return done, err
		}
	}
}
