// This file enforces max_run_duration, task schedules and the poststop timeout.

package work

import (
	"cmp"
	"math"
	"time"

	"github.com/cluster/cluster/cluster"
)

const maxRunExceededMessage = "allocation exceeded max_run_duration"

// poststopTimeout limits the run time of a poststop task, because the replacement allocation waits
// for it.
const poststopTimeout = time.Hour

// applyTimeLimits enforces the group's deadline, max_run_duration, task schedules and poststopTimeout,
// and returns when the next of them is due (0: never). It uses only the record and the node's clock, so
// it also works without servers. While that clock is behind, a schedule neither starts nor pauses a task.
func (r allocRecord) applyTimeLimits(now int64, clockBehind bool) (allocRecord, int64) {
	r, deadline := r.applyDeadline(now)
	until := r.Alloc.RunDeadline(cmp.Or(r.Received, r.Alloc.CreateTime))
	if until != 0 && until <= now && !r.Exceeded && !r.Status.Terminal() {
		r.Exceeded = true
		for i := range r.Tasks {
			if r.Tasks[i].State != cluster.TaskDead {
				r = r.withEvent(i, cluster.EventNotRestarting, maxRunExceededMessage, now)
			}
		}
	}
	if until = earlier(until, deadline); r.Exceeded || r.Status.Terminal() {
		until = 0
	}
	for i, t := range r.Tasks {
		if t.isServing() && r.spec(i).Hook() == cluster.HookPoststop {
			if end := t.StartedAt + int64(poststopTimeout); end > now {
				until = earlier(until, end)
			} else {
				r = r.withFailure(i, "The poststop task exceeded its limit of one hour", now)
			}
		}
		if schedule := r.spec(i).Schedule; schedule != nil && r.Tasks[i].State != cluster.TaskDead {
			open, nextChange := schedule.Open(time.Unix(0, now))
			if clockBehind {
				open, nextChange = t.Ran && !t.Paused, time.Time{}
			}
			at := int64(math.MaxInt64)
			if !nextChange.IsZero() {
				at = nextChange.UnixNano()
				until = earlier(until, at)
			}
			r = r.applySchedule(i, open || r.Standby, at, now) // a standby task prepares at any time
		}
	}
	return r, until
}

// applySchedule resumes the i-th task if its schedule is open, and otherwise pauses it until the
// given time.
func (r allocRecord) applySchedule(i int, open bool, until, now int64) allocRecord {
	t := r.Tasks[i]
	if open {
		if !t.Paused {
			return r
		}
		return r.editTask(i, func(t *taskRecord) { t.Paused, t.Due = false, min(t.Due, now) })
	}
	if t.isServing() {
		r = r.withRestart(i, "Paused by its schedule until "+time.Unix(0, until).UTC().Format(time.RFC3339), now)
	}
	if t.Paused && t.Due == until {
		return r
	}
	return r.editTask(i, func(t *taskRecord) { t.Paused, t.Due = true, until })
}

// isPaused reports whether all long-running tasks are paused by their schedules, which is not a
// failure.
func (r allocRecord) isPaused() bool {
	some := false
	for i, t := range r.Tasks {
		if !r.spec(i).IsLongRunning() {
			continue
		}
		if !t.Paused {
			return false
		}
		some = true
	}
	return some
}
