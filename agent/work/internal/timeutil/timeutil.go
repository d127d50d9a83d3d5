// Package timeutil provides retry backoff and a cancelable sleep.
package timeutil

import (
	"context"
	"math/rand/v2"
	"time"
)

// Backoff returns the delay after that many consecutive failures: 0.1 s to 5 s, plus up to 25%
// jitter.
func Backoff(failures int) time.Duration {
	d := min(100*time.Millisecond<<min(failures-1, 10), 5*time.Second)
	return d + rand.N(d/4)
}

// Sleep waits for d. It reports false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}
