// This file implements the restart policy.

package work

import (
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// restartWindow is a task's current interval of its restart policy.
type restartWindow struct {
	Start int64 // Unix nanoseconds; 0 if it has not begun
	Count int   // failures in the interval
}

// attemptOutcome is the result of an attempt to run a task.
type attemptOutcome struct {
	Success       bool          // it exited successfully
	Unrecoverable bool          // it could not start, and a retry would not help
	Batch         bool          // success means that the task is complete
	Ran           time.Duration // 0 if it could not start
}

// restartDecision is the result of applying a restart policy.
type restartDecision struct {
	Action restartAction
	Delay  time.Duration // before the restart
	Reason string
	Window restartWindow
}

// restartAction is what happens after a task exits.
type restartAction uint8

const (
	restartNone restartAction = iota // the task is complete
	restartAgain
	restartFail
)

// nextBackoff returns the delay after an attempt that ran for the given time, without jitter. last is the
// previous result, or 0. It returns 0 if the policy has no backoff.
func nextBackoff(p cluster.RestartPolicy, last, ran time.Duration) time.Duration {
	switch {
	case p.MaxDelay == 0:
		return 0
	case p.ResetAfter > 0 && ran >= p.ResetAfter, p.ResetAfter == 0 && ran/2 >= p.MaxDelay:
		return p.Delay
	}
	return timeutil.Backoff{Min: p.Delay, Max: p.MaxDelay}.Next(last)
}

// decideRestart applies the restart policy to the outcome of an attempt. jitter, in 0..1, lengthens
// the delay by up to 25%, but not beyond max_delay. backoff is the result of nextBackoff.
func decideRestart(p cluster.RestartPolicy, w restartWindow, o attemptOutcome, backoff time.Duration, now int64, jitter float64) restartDecision {
	if o.Success && o.Batch {
		return restartDecision{Action: restartNone, Window: w}
	}
	if o.Unrecoverable {
		return restartDecision{Action: restartFail, Window: w, Reason: "Error was unrecoverable: an immediate restart would fail in the same way"}
	}
	if p.Attempts == 0 {
		return restartDecision{Action: restartFail, Window: w, Reason: "The restart policy allows no restarts"}
	}
	if w.Start == 0 || now-w.Start >= int64(p.Interval) {
		w = restartWindow{Start: now}
	}
	w.Count++
	delay := p.Delay + time.Duration(jitter*float64(p.Delay)/4)
	reason := "Restart within policy"
	if backoff > 0 {
		delay = backoff + min(time.Duration(jitter*float64(backoff)/4), p.MaxDelay-backoff)
	}
	if backoff > p.Delay {
		reason = "Backing off after repeated exits"
	}
	if w.Count <= p.Attempts {
		return restartDecision{Action: restartAgain, Delay: delay, Window: w, Reason: reason}
	}
	if p.Mode == cluster.RestartModeDelay {
		remainder := time.Duration(w.Start + int64(p.Interval) - now)
		return restartDecision{Action: restartAgain, Delay: max(remainder, backoff), Window: w,
			Reason: fmt.Sprintf("Exited %d times within %s; waiting for the interval to end", w.Count, p.Interval)}
	}
	return restartDecision{Action: restartFail, Window: w,
		Reason: fmt.Sprintf("Exited %d times within %s, exceeding the %d restarts allowed", w.Count, p.Interval, p.Attempts)}
}
