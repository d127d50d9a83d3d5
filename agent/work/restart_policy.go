package work

import (
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
)

// restartWindow is the interval of a restart policy that a task is in.
type restartWindow struct {
	Start int64 // unix nanoseconds; 0: not begun
	Count int   // failures in it
}

// attemptOutcome is how an attempt to run a task came out.
type attemptOutcome struct {
	Success       bool // it ended by itself, without failure
	Unrecoverable bool // it could not be started, and starting it again would not help
	Batch         bool // success means that it is done
}

// restartDecision is what a restart policy makes of an outcome.
type restartDecision struct {
	Action restartAction
	Delay  time.Duration // before it is started again
	Reason string
	Window restartWindow
}

// restartAction is what follows the end of a task.
type restartAction uint8

const (
	restartNone restartAction = iota // it is done
	restartAgain
	restartFail
)

// decideRestart decides what follows the end of an attempt. jitter, in 0..1, lengthens the delay by up to a quarter.
func decideRestart(p cluster.RestartPolicy, w restartWindow, o attemptOutcome, now int64, jitter float64) restartDecision {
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
	if w.Count <= p.Attempts {
		return restartDecision{Action: restartAgain, Delay: delay, Window: w, Reason: "Restart within policy"}
	}
	if p.Mode == cluster.RestartModeDelay {
		remainder := time.Duration(w.Start + int64(p.Interval) - now)
		return restartDecision{Action: restartAgain, Delay: remainder, Window: w,
			Reason: fmt.Sprintf("Exited %d times within %s; waiting for the interval to end", w.Count, p.Interval)}
	}
	return restartDecision{Action: restartFail, Window: w,
		Reason: fmt.Sprintf("Exited %d times within %s, exceeding the %d restarts allowed", w.Count, p.Interval, p.Attempts)}
}
