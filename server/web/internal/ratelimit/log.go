// This file implements the rate limit for log lines.

package ratelimit

import (
	"sync"
	"time"
)

// logInterval is the minimum time between two lines of a LogLimiter.
const logInterval = time.Minute

// LogLimiter allows one log line per logInterval. The zero value is ready for concurrent use.
type LogLimiter struct {
	mu         sync.Mutex // guards what follows
	last       time.Time
	suppressed int
}

// Allow reports whether a line should be logged, and if so how many were suppressed since the last
// one.
func (l *LogLimiter) Allow(now time.Time) (suppressed int, shouldLog bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.last.IsZero() && now.Sub(l.last) < logInterval {
		l.suppressed++
		return 0, false
	}
	suppressed, l.suppressed, l.last = l.suppressed, 0, now
	return suppressed, true
}
