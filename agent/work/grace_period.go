// This file computes how long a task has to stop.

package work

import (
	"time"

	"github.com/cluster/cluster/cluster"
)

// minGraceAfterHooks is how long a task has after its kill signal if the pre_stop hooks have used up its
// grace period.
const minGraceAfterHooks = 2 * time.Second

// stopTimeout returns the task's grace_period or else its kill_timeout, within the node's limit for it.
// maxGrace is 0 if there is none.
func stopTimeout(t *cluster.Task, maxKill, maxGrace time.Duration) time.Duration {
	switch {
	case t.GracePeriod == 0:
		return min(t.KillTimeout, maxKill)
	case maxGrace > 0:
		return min(t.GracePeriod, maxGrace)
	}
	return t.GracePeriod
}

// hasHooksInGracePeriod reports whether the task's pre_stop hooks and its shutdown share one timeout.
func hasHooksInGracePeriod(t *cluster.Task) bool { return t.GracePeriod > 0 && len(t.PreStop) > 0 }

// withGraceBegun starts the grace period of the stopping i-th task, if its hooks count against it. An
// agent restart does not start it again.
func (r allocRecord) withGraceBegun(i int, timeout time.Duration, now int64) allocRecord {
	if !hasHooksInGracePeriod(r.spec(i)) || r.Tasks[i].Shutdown.GraceEnd != 0 {
		return r
	}
	return r.editTask(i, func(t *taskRecord) { t.Shutdown.GraceEnd = now + int64(timeout) })
}

// hookTime returns how long the pre_stop hooks may take. timeout is the task's stopTimeout.
func (s taskShutdown) hookTime(timeout time.Duration, now int64) time.Duration {
	if s.GraceEnd == 0 {
		return timeout
	}
	return max(0, min(timeout, time.Duration(s.GraceEnd-now)))
}

// signalTime returns how long the task has to exit after a kill signal that is sent now.
func (s taskShutdown) signalTime(timeout time.Duration, now int64) time.Duration {
	if s.GraceEnd == 0 {
		return timeout
	}
	return max(s.hookTime(timeout, now).Round(time.Millisecond), minGraceAfterHooks)
}

// withGraceCut makes the running tasks that have a grace_period due to be killed now.
func (r allocRecord) withGraceCut(now int64) allocRecord {
	for i, t := range r.Tasks {
		if t.Stage == stageRunning && r.spec(i).GracePeriod > 0 && (t.Shutdown.KillAt == 0 || t.Shutdown.KillAt > now) {
			r = r.editTask(i, func(t *taskRecord) {
				t.Shutdown = taskShutdown{Why: max(reasonStop, t.Shutdown.Why), SignalAt: now, KillAt: now}
			})
		}
	}
	return r
}

// limitGrace cuts grace periods short where a copy of the allocation may already be running elsewhere: at
// once if it is fenced or forced to stop, and after max_kill_timeout if the agent is exiting. It returns
// when to call it again (0: after an event).
func (r *allocRunner) limitGrace() int64 {
	if r.shuttingDown && r.exitBy == 0 {
		r.exitBy = now() + int64(r.node.config.MaxKillTimeout)
	}
	if !r.rec.Fenced && r.rec.Forced == nil && (r.exitBy == 0 || r.exitBy > now()) {
		return r.exitBy
	}
	r.setRecord(r.rec.withGraceCut(r.now()), persistWrite)
	return 0
}
