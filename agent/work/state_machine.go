package work

import (
	"time"

	"github.com/cluster/cluster/cluster"
)

// desiredState is what an allocation's tasks should do now.
type desiredState struct {
	Stop      bool // they should end
	Immediate bool // … without leaving the service list in peace
	Standby   bool // they should make ready and not start yet
	Blocked   bool // they should not begin yet: an allocation that must have ended before still has tasks here, see follows
}

// allocState is an allocation as it is: what is on record, and what is under way.
type allocState struct {
	allocRecord
	Ops     []pendingOp // one per task
	Now     int64
	Unsaved bool          // the record could not be written since it last changed
	MaxKill time.Duration // bound of kill_timeout
}

// pendingOp is what this process does about a task at the moment. Nothing of it survives the process.
type pendingOp struct {
	Acting   bool  // a start, signal or destroy is going on
	Aborting bool  // … a start that was told to give up
	Watching bool  // somebody waits for the task's end
	RetryAt  int64 // the last action failed: not again before
	WatchAt  int64 // watching failed: not again before
	serial   int   // of the action
}

// stepAction is what can be done about a task.
type stepAction uint8

// The actions. Those from actNewAttempt to actFinish only change the record; the others ask the driver.
const (
	actWait       stepAction = iota // nothing to do, until the step's time or until something happens
	actNewAttempt                   // put the next attempt on record
	actBeginStop                    // put on record that it is to end
	actFinish                       // put on record that it will not run (again)
	actStart                        // make the attempt run, or find that it does
	actAbort                        // give up the start that is going on
	actWatch                        // wait for its end
	actSignal                       // ask it to end
	actDestroy                      // kill and forget it
)

// step is the next thing to do about an allocation.
type step struct {
	Action stepAction
	Task   int // index of the task
	// Reason and SignalAt belong to actBeginStop.
	Reason   stopReason
	SignalAt int64
	// Until is when resting ends, 0 if only an event ends it.
	Until int64
}

// nextStep decides what to do next. It never waits: when all tasks rest, the step rests too, until the earliest time at
// which one has something to do.
func nextStep(w desiredState, state allocState) step {
	remainder, c := step{Action: actWait}, state.lifecycle()
	for i := range state.Tasks {
		s := state.nextTaskStep(w, c, i)
		if s.Action != actWait {
			s.Task = i
			return s
		}
		remainder.Until = earlier(remainder.Until, s.Until)
	}
	return remainder
}

// earlier is the earlier of two times, of which 0 is never.
func earlier(a, b int64) int64 {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

func (a allocState) nextTaskStep(w desiredState, c lifecyclePhase, i int) step {
	t, f := a.Tasks[i], a.Ops[i]
	switch t.Stage {
	case stageIdle:
		return a.nextIdleStep(w, c, i)
	case stageStarting:
		ending := c.stopReason(a.spec(i), w) != reasonNone || t.Shutdown.Why != reasonNone
		switch {
		case f.Acting && ending && !f.Aborting:
			return step{Action: actAbort}
		case f.Acting:
			return step{}
		case f.RetryAt > a.Now:
			return step{Until: f.RetryAt}
		case ending: // whether it ever ran is not known
			return step{Action: actDestroy}
		}
		return step{Action: actStart}
	case stageRunning:
		if !f.Watching && f.WatchAt <= a.Now {
			return step{Action: actWatch}
		}
		s := a.nextRunningStep(w, c, i)
		if s.Action == actWait && !f.Watching {
			s.Until = earlier(s.Until, f.WatchAt)
		}
		return s
	}
	switch {
	case f.Acting, a.Unsaved: // what was decided about the end must be on record before the driver forgets it
		return step{}
	case f.RetryAt > a.Now:
		return step{Until: f.RetryAt}
	}
	return step{Action: actDestroy}
}

func (a allocState) nextIdleStep(w desiredState, c lifecyclePhase, i int) step {
	t, spec := a.Tasks[i], a.spec(i)
	switch {
	case t.State == cluster.TaskDead:
		return step{}
	case c.stopReason(spec, w) != reasonNone:
		return step{Action: actFinish}
	case a.Unsaved, w.Blocked && spec.Hook() != cluster.HookPoststop: // which ends what others wait for
		return step{}
	case w.Standby && t.Ready(), !w.Standby && !c.canStart(spec):
		return step{}
	case t.Due > a.Now:
		return step{Until: t.Due}
	}
	return step{Action: actNewAttempt}
}

func (a allocState) nextRunningStep(w desiredState, c lifecyclePhase, i int) step {
	t, f, spec := a.Tasks[i], a.Ops[i], a.spec(i)
	e, reason := t.Shutdown, c.stopReason(spec, w)
	delay := a.shutdownDelay(i, reason)
	if w.Immediate {
		delay = 0
	}
	switch {
	case max(reason, e.Why) == reasonNone:
		return step{}
	case reason > e.Why:
		return step{Action: actBeginStop, Reason: reason, SignalAt: a.Now + int64(delay)}
	case f.Acting:
		return step{}
	case f.RetryAt > a.Now:
		return step{Until: f.RetryAt}
	case e.KillAt == 0 && e.SignalAt > a.Now && !w.Immediate:
		return step{Until: e.SignalAt}
	case e.KillAt == 0 && (e.Why == reasonSibling || e.Why == reasonStop) && !w.Immediate && !c.canStop(spec):
		return step{}
	case e.KillAt == 0:
		return step{Action: actSignal}
	case e.KillAt > a.Now:
		return step{Until: e.KillAt}
	}
	return step{Action: actDestroy}
}

// killTimeout is how long the i-th task has to end after it was asked to.
func (a allocState) killTimeout(i int) time.Duration { return min(a.spec(i).KillTimeout, a.MaxKill) }
