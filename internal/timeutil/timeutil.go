// Package timeutil provides retry delays and a cancelable sleep.
package timeutil

import (
	"context"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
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

// RetryAfter returns the delay in a Retry-After header, which has seconds or a date. It returns 0
// if the value is empty, invalid or in the past. The caller limits the result.
func RetryAfter(header string, now time.Time) time.Duration {
	if seconds, err := strconv.ParseUint(strings.TrimPrefix(header, "+"), 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(header); err == nil {
		return max(at.Sub(now), 0)
	}
	return 0
}
