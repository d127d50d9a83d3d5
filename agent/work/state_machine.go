// This file implements the state machine that decides an allocation's next step.

package work

import (
	"time"

	"github.com/cluster/cluster/cluster"
)

// desiredState is what an allocation's tasks should do now.
type desiredState struct {
	Stop      bool // the tasks should stop
	Immediate bool // stop all tasks at once, without the shutdown delay and poststop tasks
	NoDelay   bool // skip the shutdown delay, but keep the order of the lifecycle
	Standby   bool // the tasks should prepare, but not start yet
	Blocked   bool // the tasks must wait for another allocation on this node; see mustWaitFor
}

// allocState is the actual state of an allocation: its record and the operations in flight.
type allocState struct {
	allocRecord
	Ops      []pendingOp // one per task
	Now      int64
	Unsaved  bool          // the latest change of the record is not written
	MaxKill  time.Duration // upper limit for kill_timeout
	MaxGrace time.Duration // upper limit for grace_period; 0 for none
	// NetworkOwners maps tasks to the task whose container they need for their network, by index.
	NetworkOwners map[int]int
}

// pendingOp tracks the driver calls in flight for a task. It is not persisted.
type pendingOp struct {
	Acting   bool  // a start, signal or destroy is in flight
	Aborting bool  // the start has been canceled
	Watching bool  // a Wait call is in flight
	InHook   bool  // the post_start hooks are running
	RetryAt  int64 // earliest retry of a failed action
	WatchAt  int64 // earliest retry of a failed Wait
	serial   int   // identifies the action in flight

	Unjournaled bool // the newest attempt is not in the journal yet

	published  stopPolicy // see syncStopPolicies
	publishing bool
}

// stepAction is an action on a task.
type stepAction uint8

// The actions from actNewAttempt to actFinish only change the record. The later ones call the
// driver.
const (
	actWait       stepAction = iota // nothing to do until step.Until or the next event
	actNewAttempt                   // record the next start attempt
	actBeginStop                    // record that the task must stop
	actFinish                       // record that the task will not run again
	actStart                        // start the attempt, or find it running
	actAbort                        // cancel the start in flight
	actWatch                        // wait for the task to exit
	actPostStart                    // run the post_start hooks
	actSignal                       // send the kill signal
	actDestroy                      // kill the task and remove it from the driver
)

// step is the next thing to do for an allocation.
type step struct {
	Action stepAction
	Task   int // index of the task
	// Reason and SignalAt apply to actBeginStop.
	Reason   stopReason
	SignalAt int64
	// Until is when an actWait ends; 0 means at the next event.
	Until int64
}

// nextStep is the allocation state machine. It never blocks: if all tasks are waiting, it returns
// actWait with the earliest time at which one has something to do.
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

// earlier returns the earlier of two times, where 0 means never.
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
		case ending: // it may or may not have started
			return step{Action: actDestroy}
		case f.Unjournaled:
			return step{}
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
	case a.Unsaved && t.State != cluster.TaskDead && c.stopReason(a.spec(i), w) != reasonNone:
		return step{Action: actFinish} // a stop does not wait for the journal
	case f.Acting, a.Unsaved: // the exit must be journaled before the driver forgets the task
		return step{}
	case f.RetryAt > a.Now:
		return step{Until: f.RetryAt}
	}
	return step{Action: actDestroy}
}

func (a allocState) nextIdleStep(w desiredState, c lifecyclePhase, i int) step {
	t, spec := a.Tasks[i], a.spec(i)
	awaitsHealth, neverHealthy := a.awaitsHealth(i)
	switch {
	case t.State == cluster.TaskDead:
		return step{}
	case c.stopReason(spec, w) != reasonNone, neverHealthy:
		return step{Action: actFinish}
	case a.Unsaved, w.Blocked && spec.Hook() != cluster.HookPoststop: // other allocations wait for poststop tasks
		return step{}
	case w.Standby && t.Ready(), !w.Standby && (!c.canStart(spec) || awaitsHealth || a.awaitsNetworkOwner(c, i)):
		return step{}
	case t.Due > a.Now:
		return step{Until: t.Due}
	}
	return step{Action: actNewAttempt}
}

func (a allocState) nextRunningStep(w desiredState, c lifecyclePhase, i int) step {
	t, f, spec := a.Tasks[i], a.Ops[i], a.spec(i)
	e, reason := t.Shutdown, c.stopReason(spec, w)
	delay, skipDelay := a.shutdownDelay(i, reason), w.Immediate || w.NoDelay
	if skipDelay {
		delay = 0
	}
	switch {
	case max(reason, e.Why) == reasonNone && t.PostStart && !f.InHook:
		return step{Action: actPostStart}
	case max(reason, e.Why) == reasonNone:
		return step{}
	case reason > e.Why:
		return step{Action: actBeginStop, Reason: reason, SignalAt: a.Now + int64(delay)}
	case f.Acting:
		return step{}
	case f.RetryAt > a.Now:
		return step{Until: f.RetryAt}
	case e.KillAt == 0 && e.SignalAt > a.Now && !skipDelay:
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

// killTimeout returns how long the i-th task has to stop; see stopTimeout.
func (a allocState) killTimeout(i int) time.Duration {
	return stopTimeout(a.spec(i), a.MaxKill, a.MaxGrace)
}
