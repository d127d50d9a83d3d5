// This file schedules the background work for standby images, with backoff.

package imagedist

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
)

// progress is the state of an operation that is retried. The zero value is due now.
type progress struct {
	done     bool
	failures int   // in a row
	err      error // the last failure
	due      time.Time
}

// standbyBackoff is the delay after a failure, before jitter.
var standbyBackoff = timeutil.Backoff{Min: time.Second, Max: 10 * time.Minute}

// after returns the state after an attempt.
func (p progress) after(err error) progress {
	if err == nil {
		return progress{done: true}
	}
	delay := standbyBackoff.Delay(p.failures + 1)
	return progress{failures: p.failures + 1, err: err, due: time.Now().Add(delay + rand.N(delay/4))}
}

// repeat calls step until ctx is done: at the time that step returned, unless zero, and after wake.
func repeat(ctx context.Context, wake <-chan struct{}, step func() time.Time) {
	for ctx.Err() == nil {
		var due <-chan time.Time
		if next := step(); !next.IsZero() {
			due = time.After(time.Until(next))
		}
		select {
		case <-ctx.Done():
		case <-wake:
		case <-due:
		}
	}
}
