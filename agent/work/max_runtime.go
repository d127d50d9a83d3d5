package work

import (
	"cmp"
	"math"
	"time"

	"github.com/cluster/cluster/cluster"
)

// maxRunExceededMessage is what people are told of an allocation that had run for as long as it may.
const maxRunExceededMessage = "allocation exceeded max_run_duration"

// poststopTimeout is how long a task may run that comes after the others: whatever takes the instance's place waits for it.
const poststopTimeout = time.Hour

// applyTimeLimits is the record as its time has it, and when that changes next (0: never): an instance that has run for as long as its group may is to end, and
// a task outside of its schedule rests; one that cleans up has a limit. All that follows from the record and the node's own clock, so it happens with no server in reach as well.
func (r allocRecord) applyTimeLimits(now int64) (allocRecord, int64) {
	until := r.Alloc.Until(cmp.Or(r.Received, r.Alloc.CreateTime))
	if until != 0 && until <= now && !r.Exceeded && !r.Status.Terminal() {
		r.Exceeded = true
		for i := range r.Tasks {
			if r.Tasks[i].State != cluster.TaskDead {
				r = r.withEvent(i, cluster.EventNotRestarting, maxRunExceededMessage, now)
			}
		}
	}
	if r.Exceeded || r.Status.Terminal() {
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
			at := int64(math.MaxInt64)
			if !nextChange.IsZero() {
				at = nextChange.UnixNano()
				until = earlier(until, at)
			}
			r = r.applySchedule(i, open || r.Standby, at, now) // what stands by makes ready at any time
		}
	}
	return r, until
}

// applySchedule is the record with its i-th task at rest until a moment, or not.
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

// isPaused reports whether nothing of the instance that lasts is to run now, by its tasks' schedules. That is no fault of it.
func (r allocRecord) isPaused() bool {
	some := false
	for i, t := range r.Tasks {
		if !r.spec(i).Lasts() {
			continue
		}
		if !t.Paused {
			return false
		}
		some = true
	}
	return some
}
