package work

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// allocRecord is all that a node remembers of one allocation. It is a value: methods that change it return another, and
// share nothing with the receiver that either could modify.
type allocRecord struct {
	Version int
	Boot    string              // of the machine, when the record was written
	Alloc   *cluster.Allocation // as the servers last sent it
	Tasks   []taskRecord        // in the order that the group's had when it was received
	Status  cluster.ClientStatus
	// Checks holds how each check of what runs stands (success, warning or failure), by the ID of the check.
	Checks     map[string]string `json:",omitempty"`
	Passing    uint64
	Health     cluster.HealthStatus
	HealthTime int64 // when Health was decided
	Watched    int64 // since when the health of this deployment is watched
	GoodSince  int64 // since when all that health asks for holds; 0: it does not
	Orphan     bool  // the servers know nothing of it any more
	Fenced     bool  `json:",omitempty"` // the node had lost the servers for too long: it was killed for good
	Received   int64 `json:",omitempty"` // when the node heard of it, by its own clock
	Exceeded   bool  `json:",omitempty"` // it has run for as long as its group may: it is to end
	// Standby says that the servers want everything made ready and nothing started: an older version of the instance runs, here or elsewhere.
	Standby bool `json:",omitempty"`
	// DiskMigrated says that it is settled what the allocation begins with: it has what the one before left, see inherit.
	DiskMigrated bool `json:"Inherited,omitempty"`
	// Network is the network that the allocation has of its own; nil if it has none yet.
	Network *allocNetwork `json:",omitempty"`
	// Commands are what people wanted done with the tasks lately, the oldest first.
	Commands []taskCommand `json:"Orders,omitempty"`
}

// recordVersion is the version that this program writes, and the newest that it reads.
const recordVersion = 1

// taskStage is what a driver may know of a task.
type taskStage uint8

// The stages. Anything that the driver may know of is destroyed on the way back to idle.
const (
	stageIdle     taskStage = iota // nothing of it is there
	stageStarting                  // a start was decided: it may be there
	stageRunning                   // it was started
	stageExited                    // it ended, and what follows is decided
)

// taskRecord is a record's part of one task. The embedded state is what the servers are told.
type taskRecord struct {
	cluster.TaskState
	Stage    taskStage
	Attempt  int           // number of the newest start; 0: none yet
	Oldest   int           // the lowest attempt of which something may be left
	Due      int64         // not to be started before
	Tried    int64         // when the first start had succeeded or failed
	Since    int64         // when this attempt began to run; 0 while it does not
	Shutdown taskShutdown  `json:"Ending"` // how its end goes on, if it was asked for
	Window   restartWindow // of the restart policy
	// Ran says that it may have run: a start was decided that was no rehearsal.
	Ran bool `json:",omitempty"`
	// Paused says that it is outside of its schedule.
	Paused bool `json:"Resting,omitempty"`
	// PrepareOnly says that the newest start is to make ready alone.
	PrepareOnly bool `json:"Rehearsal,omitempty"`
}

// stopReason is why a running task is made to end. A greater one wins over a smaller.
type stopReason uint8

const (
	reasonNone    stopReason = iota
	reasonRestart            // a user wants it started anew
	reasonSibling            // others of the allocation ended, or one failed
	reasonStop               // the allocation should stop
	reasonFailure            // it failed, though it runs
)

// taskShutdown is how far a task's end has come.
type taskShutdown struct {
	Why      stopReason
	SignalAt int64 // when to ask the task to end
	KillAt   int64 // when to kill it; 0 before it was asked
	// Cause is why it is started anew; "": a user asked for it.
	Cause string `json:",omitempty"`
	// Counts says that the restart policy takes this for a failure.
	Counts bool `json:",omitempty"`
}

// newAllocRecord is the record of an allocation that was just received.
func newAllocRecord(a *cluster.Allocation, standby bool, boot string, now int64) allocRecord {
	r := allocRecord{Version: recordVersion, Boot: boot, Alloc: a, Watched: now, Received: now, Standby: standby}
	if group := a.Group(); group != nil {
		for i := range group.Tasks {
			t := taskRecord{TaskState: cluster.TaskState{Name: group.Tasks[i].Name}, Oldest: 1}
			t.addEvent(now, cluster.EventReceived, nil)
			r.Tasks = append(r.Tasks, t)
		}
	}
	return r
}

// addEvent appends to the task's diary.
func (t *taskRecord) addEvent(now int64, kind cluster.EventType, details *cluster.EventDetails) {
	t.Events = t.AddEvent(cluster.TaskEvent{Time: now, Type: kind, Details: details})
}

func (r allocRecord) group() *cluster.TaskGroup { return r.Alloc.Group() }

// spec is what the job says of the i-th task.
func (r allocRecord) spec(i int) *cluster.Task { return r.group().Task(r.Tasks[i].Name) }

// editTask is the record with its i-th task edited.
func (r allocRecord) editTask(i int, edit func(*taskRecord)) allocRecord {
	r.Tasks = slices.Clone(r.Tasks)
	edit(&r.Tasks[i])
	return r
}

// editTasks is the record with every task edited.
func (r allocRecord) editTasks(edit func(int, *taskRecord)) allocRecord {
	r.Tasks = slices.Clone(r.Tasks)
	for i := range r.Tasks {
		edit(i, &r.Tasks[i])
	}
	return r
}

// isValid reports whether the record is one that this program can go on from.
func (r allocRecord) isValid() bool {
	if r.Version != recordVersion || r.Alloc == nil || r.Alloc.Job == nil || r.Alloc.ID.IsZero() {
		return false
	}
	const limit = 1000 // attempts that are left to be destroyed; there are one or two
	for _, t := range r.Tasks {
		if t.Stage > stageExited || t.Attempt < 0 || t.Oldest < 0 || t.Attempt-t.Oldest > limit || t.State > cluster.TaskDead {
			return false
		}
	}
	return r.hasSameTasks(r.Alloc)
}

// hasSameTasks reports whether the allocation has the tasks that the record has, in whatever order.
func (r allocRecord) hasSameTasks(a *cluster.Allocation) bool {
	group := a.Group()
	if group == nil || len(group.Tasks) != len(r.Tasks) {
		return false
	}
	return !slices.ContainsFunc(r.Tasks, func(t taskRecord) bool { return group.Task(t.Name) == nil })
}

// hasFailed reports whether a task failed for good, which ends the others.
func (r allocRecord) hasFailed() bool {
	return slices.ContainsFunc(r.Tasks, func(t taskRecord) bool { return t.State == cluster.TaskDead && t.Failed })
}

// isDone reports whether nothing is left to do: every task ended for good, and nothing is left of it.
func (r allocRecord) isDone() bool {
	return !slices.ContainsFunc(r.Tasks, func(t taskRecord) bool { return t.State != cluster.TaskDead || t.Stage != stageIdle })
}

// isServing reports whether the task's services are on offer.
func (t taskRecord) isServing() bool { return t.Stage == stageRunning && t.Shutdown.Why == reasonNone }

// withDerivedState brings what follows from the tasks up to date: status, what is registered, whether health may be near.
func (r allocRecord) withDerivedState(now int64) allocRecord {
	r.Status = max(r.Status, r.clientStatus())
	r = r.pruneCheckResults()
	r.Passing = r.passingServices()
	if !r.meetsHealthCriteria() {
		r.GoodSince = 0
	} else if r.GoodSince == 0 {
		r.GoodSince = now
	}
	return r
}

// clientStatus is what the tasks' states make of the allocation. It is terminal only when all have ended.
func (r allocRecord) clientStatus() cluster.ClientStatus {
	running, waiting := false, false
	for _, t := range r.Tasks {
		running = running || t.State == cluster.TaskRunning || t.StartedAt != 0 && t.State != cluster.TaskDead
		waiting = waiting || t.State != cluster.TaskDead
	}
	switch {
	case running, waiting && r.hasFailed():
		return cluster.ClientRunning
	case waiting:
		return cluster.ClientPending
	case r.hasFailed() || r.Fenced:
		return cluster.ClientFailed
	}
	return cluster.ClientComplete
}

// withAlloc is the record with what the servers now say of the allocation. An in-place update begins a new watch of
// its health if it belongs to another deployment.
func (r allocRecord) withAlloc(a *cluster.Allocation, standby bool, now int64) allocRecord {
	if a.DeploymentID != r.Alloc.DeploymentID {
		r.Health, r.HealthTime, r.GoodSince, r.Watched = cluster.HealthUnknown, 0, 0, now
	}
	r.Alloc, r.Orphan, r.Standby = r.Network.applyTo(a), false, standby
	return r
}

// withOrphaned is the record of an allocation that the servers have forgotten.
func (r allocRecord) withOrphaned() allocRecord {
	r.Orphan = true
	return r
}

// withNewAttempt is the record before the i-th task is started.
func (r allocRecord) withNewAttempt(i int, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) {
		if t.Attempt == 0 {
			t.addEvent(now, cluster.EventTaskSetup, nil)
		}
		t.Attempt++
		t.Oldest, t.Stage, t.Shutdown = t.Attempt, stageStarting, taskShutdown{}
		t.PrepareOnly, t.Ran = r.Standby, t.Ran || !r.Standby
	})
}

// withSetupBlocked is the record with the reason why its tasks are not started, in the diaries of those that wait for that.
func (r allocRecord) withSetupBlocked(reason string, now int64) allocRecord {
	details := cluster.EventDetails{Message: reason}
	return r.editTasks(func(_ int, t *taskRecord) {
		n := len(t.Events)
		reported := n > 0 && t.Events[n-1].Details != nil && *t.Events[n-1].Details == details
		if t.State == cluster.TaskPending && !reported {
			t.addEvent(now, cluster.EventSetupFailure, &details)
		}
	})
}

// withStarted is the record after the driver started the i-th task.
func (r allocRecord) withStarted(i int, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) {
		t.Stage, t.State, t.Since = stageRunning, cluster.TaskRunning, now
		if t.Tried == 0 {
			t.Tried = now
		}
		if t.StartedAt == 0 {
			t.StartedAt = now
			t.Window.Start = now
		}
		t.addEvent(now, cluster.EventStarted, nil)
	})
}

// withPrepared is the record after all is there that the i-th task, which stands by, needs to start.
func (r allocRecord) withPrepared(i int, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) {
		t.Stage, t.Tried = stageExited, 0 // its health is judged by what comes now
		t.addEvent(now, cluster.EventReady, nil)
	})
}

// withNotice is the record after a progress notice. It replaces the previous notice if that is the
// task's last event.
func (r allocRecord) withNotice(i int, text, previous string, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) {
		event := cluster.TaskEvent{Time: now, Type: cluster.EventDriver, Details: &cluster.EventDetails{Message: text, Cause: noticeCause(text)}}
		if n := len(t.Events); n > 0 && t.Events[n-1].Type == cluster.EventDriver && slices.Contains([]string{previous, text}, t.Events[n-1].DisplayMessage()) {
			t.Events = append(slices.Clone(t.Events[:n-1]), event)
			return
		}
		t.Events = t.AddEvent(event)
	})
}

// withStartFailure is the record after the i-th task could not be started: kind says at what (the setup, the driver).
// wish is what is wanted of the allocation.
func (r allocRecord) withStartFailure(i int, kind cluster.EventType, failure cluster.EventDetails, unrecoverable bool, at stepInput) allocRecord {
	return r.editTask(i, func(t *taskRecord) {
		t.Stage = stageExited
		if t.Tried == 0 {
			t.Tried = at.Now
		}
		if r.lifecycle().stopReason(r.spec(i), at.desiredState) != reasonNone {
			t.markDead(at.Now, false)
			return
		}
		t.addEvent(at.Now, kind, &failure)
		r.applyRestartPolicy(i, t, attemptOutcome{Unrecoverable: unrecoverable}, at)
	})
}

// stepInput is what a change of the record may depend on besides the record: time, chance, and what is wanted.
type stepInput struct {
	desiredState
	Now     int64
	Jitter  float64       // 0..1
	MaxKill time.Duration // bound of kill_timeout
}

// withExit is the record after the i-th task was seen to have ended. What follows is decided here, once: it is on record
// together with the end.
func (r allocRecord) withExit(i int, exit driver.Exit, at stepInput) allocRecord {
	ended := at.Now // or earlier: nobody may have looked
	if when := exit.At.UnixNano(); !exit.At.IsZero() && when < ended {
		ended = when
	}
	// nor before its start, which is on record as of when the driver had reported it: what lives a moment may be over by then
	ended = max(ended, min(r.Tasks[i].Since, at.Now))
	stopping := r.lifecycle().stopReason(r.spec(i), at.desiredState) != reasonNone
	return r.editTask(i, func(t *taskRecord) {
		t.Stage, t.Since = stageExited, 0
		reason, cause, counts := t.Shutdown.Why, t.Shutdown.Cause, t.Shutdown.Counts
		if reason != reasonNone && t.Shutdown.KillAt == 0 && t.Shutdown.SignalAt <= at.Now { // it ended faster than it was asked
			t.addEvent(ended, cluster.EventKilling, &cluster.EventDetails{Timeout: min(r.spec(i).KillTimeout, at.MaxKill)})
		}
		t.Shutdown = taskShutdown{}
		t.addEvent(ended, cluster.EventTerminated, &cluster.EventDetails{ExitCode: exit.Code, Signal: exit.Signal,
			OOMKilled: exit.OOMKilled, Message: exit.Message})
		switch {
		case reason > reasonRestart || stopping:
			t.addEvent(at.Now, cluster.EventKilled, nil)
			t.markDead(ended, reason == reasonFailure && !stopping)
		case reason == reasonRestart && counts:
			r.applyRestartPolicy(i, t, attemptOutcome{}, at)
		case reason == reasonRestart:
			t.scheduleRestart(at.Now, 0, cmp.Or(cause, "User requested a restart"))
		default:
			r.applyRestartPolicy(i, t, attemptOutcome{Success: exit.Successful()}, at)
		}
	})
}

// applyRestartPolicy does what the restart policy says.
func (r allocRecord) applyRestartPolicy(i int, t *taskRecord, o attemptOutcome, at stepInput) {
	o.Batch = r.Alloc.Job.RunsToEnd()
	if spec := r.spec(i); spec.Lifecycle != nil {
		o.Batch = !spec.Lasts()
	}
	v := decideRestart(r.spec(i).RestartPolicy, t.Window, o, at.Now, at.Jitter)
	t.Window = v.Window
	switch v.Action {
	case restartAgain:
		t.scheduleRestart(at.Now, v.Delay, v.Reason)
	case restartFail:
		t.addEvent(at.Now, cluster.EventNotRestarting, &cluster.EventDetails{Message: v.Reason, FailsTask: true})
		t.markDead(at.Now, true)
	default:
		t.markDead(at.Now, false)
	}
}

// scheduleRestart makes the task start once more, after a delay.
func (t *taskRecord) scheduleRestart(now int64, delay time.Duration, reason string) {
	t.State, t.Due = cluster.TaskPending, now+int64(delay)
	t.Restarts++
	t.LastRestart = now
	t.addEvent(now, cluster.EventRestarting, &cluster.EventDetails{Message: reason, StartDelay: delay})
}

// markDead ends the task for good.
func (t *taskRecord) markDead(now int64, failed bool) {
	t.State, t.Failed, t.FinishedAt, t.Since = cluster.TaskDead, failed, now, 0
}

// withFinished is the record after the i-th task, of which nothing is there, is to be left alone for good.
func (r allocRecord) withFinished(i int, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) { t.markDead(now, false) })
}

// withDestroyed is the record after nothing is left of the i-th task.
func (r allocRecord) withDestroyed(i int) allocRecord {
	return r.editTask(i, func(t *taskRecord) { t.Stage, t.Shutdown = stageIdle, taskShutdown{} })
}

// withShutdown is the record after it was decided that the running i-th task is to end, asked to at signalAt.
func (r allocRecord) withShutdown(i int, reason stopReason, signalAt, now int64) allocRecord {
	sibling, leaderDead := "", r.lifecycle().leaderDead
	for _, t := range r.Tasks {
		if t.State == cluster.TaskDead && t.Failed {
			sibling = t.Name
		}
	}
	return r.editTask(i, func(t *taskRecord) {
		if t.Shutdown.Why != reasonNone { // under way already: only the reason is new
			t.Shutdown.Why = reason
			return
		}
		t.Shutdown = taskShutdown{Why: reason, SignalAt: signalAt}
		switch {
		case reason == reasonSibling && sibling != "":
			t.addEvent(now, cluster.EventSiblingFailed, &cluster.EventDetails{Message: sibling})
		case reason == reasonSibling && leaderDead:
			t.addEvent(now, cluster.EventLeaderDead, nil)
		case reason == reasonSibling:
			t.addEvent(now, cluster.EventMainDead, nil)
		case reason == reasonRestart:
			t.addEvent(now, cluster.EventRestartSignaled, &cluster.EventDetails{Message: "User requested a restart"})
		}
		if wait := signalAt - now; wait > 0 {
			t.addEvent(now, cluster.EventWaitingShutdownDelay,
				&cluster.EventDetails{Message: "Deregistering services first; the task stops in " + time.Duration(wait).String()})
		}
	})
}

// withStopSignal is the record after the i-th task was asked to end; it is killed when the patience is over.
func (r allocRecord) withStopSignal(i int, timeout time.Duration, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) {
		t.Shutdown.KillAt = now + int64(timeout)
		t.addEvent(now, cluster.EventKilling, &cluster.EventDetails{Timeout: timeout})
	})
}

// withRestart is the record after something changed that the i-th task was given: it is ended and started anew, which is nobody's failure.
func (r allocRecord) withRestart(i int, cause string, now int64) allocRecord {
	return r.withRestartSignaled(i, cause, "", now)
}

// withRestartSignaled begins a restart of the running i-th task, with an event that has the reason and its code.
func (r allocRecord) withRestartSignaled(i int, cause string, code cluster.CauseCode, now int64) allocRecord {
	if !r.Tasks[i].isServing() {
		return r // it is being started anew, and gets what is new
	}
	return r.editTask(i, func(t *taskRecord) {
		t.addEvent(now, cluster.EventRestartSignaled, &cluster.EventDetails{Message: cause, Cause: code})
		t.Shutdown = taskShutdown{Why: reasonRestart, SignalAt: now + int64(r.shutdownDelay(i, reasonRestart)), Cause: cause}
	})
}

// withCheckRestart is the record after checks of the running i-th task failed for too long: it is ended, and what follows is as if it had failed.
func (r allocRecord) withCheckRestart(i int, cause string, now int64) allocRecord {
	if !r.Tasks[i].isServing() {
		return r
	}
	return r.withRestartSignaled(i, cause, cluster.CauseCheckFailing, now).editTask(i, func(t *taskRecord) { t.Shutdown.Counts = true })
}

// withFailure is the record after something made the running i-th task a failure: it is ended, and not started again here.
func (r allocRecord) withFailure(i int, cause string, now int64) allocRecord {
	if !r.Tasks[i].isServing() {
		return r
	}
	return r.editTask(i, func(t *taskRecord) {
		t.addEvent(now, cluster.EventNotRestarting, &cluster.EventDetails{Message: cause, FailsTask: true})
		t.Shutdown = taskShutdown{Why: reasonFailure, SignalAt: now}
	})
}

// withUserRestart is the record after a user asked for a restart of the i-th task: one that runs is ended first (by next),
// one that waits for its next start is started now, one that ended well is started again if dead ones are meant too.
func (r allocRecord) withUserRestart(i int, dead bool, now int64) allocRecord {
	t, c := r.Tasks[i], r.lifecycle()
	switch {
	case t.isServing():
		return r.withShutdown(i, reasonRestart, now+int64(r.shutdownDelay(i, reasonRestart)), now)
	case t.State == cluster.TaskPending:
		return r.editTask(i, func(t *taskRecord) { t.Due = min(t.Due, now) })
	case t.State == cluster.TaskDead && dead && !t.Failed && !c.failed && !c.leaderDead && !c.workDone && r.spec(i).Hook() != cluster.HookPoststop:
		return r.editTask(i, func(t *taskRecord) {
			t.FinishedAt = 0
			t.scheduleRestart(now, 0, "User requested a restart")
		})
	}
	return r
}

// withEvent is the record with a line in the diary of its i-th task.
func (r allocRecord) withEvent(i int, kind cluster.EventType, text string, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) { t.addEvent(now, kind, &cluster.EventDetails{Message: text}) })
}

// withCheckEvent is the record with the result of a check. That a container does not pass that of its image, which hides no service, is an event, and that it
// does again.
func (r allocRecord) withCheckEvent(c allocCheck, result string, now int64) allocRecord {
	failed, fails := r.Checks[c.id] == cluster.CheckFailure, result == cluster.CheckFailure
	next := r.withCheckResult(c.id, result)
	if c.serviceBit != noService || result == cluster.CheckPending || failed == fails {
		return next
	}
	details := cluster.EventDetails{Message: cluster.HealthcheckPasses, Cause: cluster.CauseNone}
	if fails {
		details = cluster.EventDetails{Message: cluster.HealthcheckFails, Cause: cluster.CauseCheckFailing}
	}
	tasks, _ := r.tasksOfCheck(c)
	for _, i := range tasks {
		next = next.editTask(i, func(t *taskRecord) { t.addEvent(now, cluster.EventHookMessage, &details) })
	}
	return next
}

// oomEventInterval is between two events of one task about what was killed in it.
const oomEventInterval = 5 * time.Minute

// withOOMKills is the record after the kernel has killed so many processes of the i-th task for want of memory since its start, and the task lives on. Of
// such events in a row the newest stays.
func (r allocRecord) withOOMKills(i, kills int, now int64) allocRecord {
	events := r.Tasks[i].Events
	last := len(events) - 1
	repeated := last >= 0 && events[last].Starved()
	if !r.Tasks[i].isServing() || repeated && now-events[last].Time < int64(oomEventInterval) {
		return r
	}
	return r.editTask(i, func(t *taskRecord) {
		if repeated {
			t.Events = t.Events[:last]
		}
		text := fmt.Sprintf("the kernel's OOM killer has killed %d of its processes so far", kills)
		t.addEvent(now, cluster.EventHookMessage, &cluster.EventDetails{Message: text, OOMKilled: true})
	})
}

// withBootID is the record on a machine that was started anew since it was written: nothing runs any more, and whatever
// ran is to start again without that counting as a failure. The newest start may be missing in the record, so one
// attempt more than it knows is destroyed.
func (r allocRecord) withBootID(boot string, now int64) allocRecord {
	if r.Boot == boot {
		return r
	}
	r.Boot, r.GoodSince, r.Checks = boot, 0, nil
	return r.editTasks(func(i int, t *taskRecord) {
		if t.State == cluster.TaskDead && t.Stage == stageIdle {
			return
		}
		ran := t.Stage == stageStarting || t.Stage == stageRunning
		reason := t.Shutdown.Why
		t.Stage, t.Since, t.Shutdown = stageExited, 0, taskShutdown{}
		t.Attempt++
		if t.State == cluster.TaskDead || !ran {
			return
		}
		if reason > reasonRestart {
			t.markDead(now, reason == reasonFailure)
			return
		}
		t.State, t.Due = cluster.TaskPending, now
		t.addEvent(now, cluster.EventRestarting, &cluster.EventDetails{Message: "The host rebooted"})
	})
}

// allocUpdate is what the servers are told.
func (r allocRecord) allocUpdate() cluster.AllocUpdate {
	u := cluster.AllocUpdate{ID: r.Alloc.ID, ClientStatus: r.Status, ClientDescription: r.description(),
		Health: r.Health, HealthTime: r.HealthTime, Passing: r.Passing}
	if r.Health != cluster.HealthUnknown {
		u.DeploymentID = r.Alloc.DeploymentID
	}
	if r.Network != nil {
		u.NetworkStatus = &r.Network.Status
	}
	for i := range r.group().Tasks { // which may have another order by now
		at := slices.IndexFunc(r.Tasks, func(t taskRecord) bool { return t.Name == r.group().Tasks[i].Name })
		if at >= 0 {
			u.TaskStates = append(u.TaskStates, r.Tasks[at].TaskState)
		}
	}
	return u
}

func (r allocRecord) description() string {
	switch r.Status {
	case cluster.ClientPending:
		return "No tasks have started"
	case cluster.ClientRunning:
		return "Tasks are running"
	case cluster.ClientFailed:
		if r.Fenced {
			return "Killed: " + errLeaseExpired.Error()
		}
		return r.failureDescription()
	case cluster.ClientComplete:
		if r.Exceeded {
			return maxRunExceededMessage
		}
		return "All tasks have completed"
	}
	return ""
}

// failureDescription says why the allocation failed: by name where a task did that is none of the main ones, for nobody looks there first.
func (r allocRecord) failureDescription() string {
	for i, t := range r.Tasks {
		if hook := r.spec(i).Hook(); hook != "" && t.Failed {
			return fmt.Sprintf("Failed tasks: the %s task %q: %s", hook, t.Name, t.lastExitMessage())
		}
	}
	return "Failed tasks"
}

// lastExitMessage says how the task's newest attempt ended, or why it could not start.
func (t taskRecord) lastExitMessage() string {
	for _, e := range slices.Backward(t.Events) {
		switch e.Type {
		case cluster.EventTerminated, cluster.EventDriverFailure, cluster.EventSetupFailure:
			return e.DisplayMessage()
		}
	}
	return "unknown reason"
}
