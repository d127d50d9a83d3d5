// Package timeutil provides retry delays, a cancelable sleep, and the detection of clock steps.
package timeutil

import (
	"context"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Backoff is a delay that starts at Min and doubles up to Max. Max wins if it is below Min.
type Backoff struct{ Min, Max time.Duration }

// Delay returns the delay after that many consecutive failures. It is Min for one or fewer.
func (b Backoff) Delay(failures int) time.Duration {
	doublings := max(failures, 1) - 1
	if b.Min > b.Max>>doublings {
		return b.Max
	}
	return b.Min << doublings
}

// Next returns the delay that follows the last one. It is Min if the last one was 0.
func (b Backoff) Next(last time.Duration) time.Duration {
	if last > b.Max/2 {
		return b.Max
	}
	return min(max(2*last, b.Min), b.Max)
}

// RetryDelay returns the usual delay after that many consecutive failures of a request: 0.1 s to
// 5 s, plus up to 25% jitter.
func RetryDelay(failures int) time.Duration {
	d := Backoff{Min: 100 * time.Millisecond, Max: 5 * time.Second}.Delay(failures)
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

// ClockStep returns how far the wall clock was set between two results of time.Now, or 0 if by less
// than a minute. A suspend of the host counts as a step forward.
func ClockStep(before, now time.Time) time.Duration {
	if step := now.Round(0).Sub(before.Round(0)) - now.Sub(before); step.Abs() >= time.Minute {
		return step
	}
	return 0
}

// IsFromTheFuture reports whether a clock that was ahead has recorded a time. It allows an hour for
// skew between hosts, and for the estimate of a node whose clock is behind.
func IsFromTheFuture(recorded, now time.Time) bool { return recorded.Sub(now) > time.Hour }
