// This file defines the persisted state of an allocation on its node.

package work

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// allocRecord is the persisted state of one allocation. It is a value: methods that change it
// return a copy, which shares nothing mutable with the receiver. Times are Unix nanoseconds.
type allocRecord struct {
	Version int
	Boot    string              // the host's boot ID when the record was written
	Alloc   *cluster.Allocation // as the servers last sent it
	Tasks   []taskRecord        // in the group's order when the allocation was received
	Status  cluster.ClientStatus
	// Checks holds the status (success, warning or failure) of each active check, by ID.
	Checks     map[string]string `json:",omitempty"`
	Passing    uint64
	Health     cluster.HealthStatus
	HealthTime int64 // when Health was decided
	Watched    int64 // when the health watch of this deployment began
	GoodSince  int64 // since when the health criteria are met; 0 if they are not
	Orphan     bool  // the servers no longer list the allocation
	Fenced     bool  `json:",omitempty"` // killed permanently by the fence
	Received   int64 `json:",omitempty"` // by the node's clock
	Exceeded   bool  `json:",omitempty"` // max_run_duration or the deadline has passed, so it must stop
	// PastDeadline is set with Exceeded if the group's deadline has passed, which fails the allocation.
	PastDeadline bool `json:",omitempty"`
	// Forced is set once the allocation is stopped without waiting for its tasks. It is immutable.
	Forced *forcedStop `json:",omitempty"`
	// Standby means that the tasks should prepare but not start, because the previous allocation is
	// still running, here or elsewhere.
	Standby bool `json:",omitempty"`
	// DiskMigrated means that the ephemeral disk migration is done; see migrateDisk.
	DiskMigrated bool `json:"Inherited,omitempty"`
	// Network is the allocation's own network, or nil if it has none yet.
	Network *allocNetwork `json:",omitempty"`
	// NetworkOutdated means that an in-place update has not reached the network yet.
	NetworkOutdated bool `json:",omitempty"`
	// Commands holds the recent restart and signal requests, oldest first.
	Commands []taskCommand `json:"Orders,omitempty"`
}

// recordVersion is the journal format that this version writes, and the newest that it reads.
const recordVersion = 1

// taskStage is how far a task attempt has come at its driver.
type taskStage uint8

// An attempt that the driver may know is always destroyed before the task returns to stageIdle.
const (
	stageIdle     taskStage = iota // the driver has nothing of it
	stageStarting                  // a start was decided, so it may exist
	stageRunning                   // it was started
	stageExited                    // it exited, and the restart decision is made
)

// taskRecord is the persisted state of one task. The embedded TaskState is reported to the servers.
type taskRecord struct {
	cluster.TaskState
	Stage    taskStage
	Attempt  int           // number of the newest attempt; 0 before the first
	Oldest   int           // the oldest attempt that may need to be destroyed
	Due      int64         // earliest time of the next start
	Tried    int64         // when the first start succeeded or failed
	Since    int64         // when this attempt started running; 0 if it is not running
	Shutdown taskShutdown  `json:"Ending"` // progress of a requested stop
	Window   restartWindow // of the restart policy
	// Backoff is the last restart delay without jitter, or 0 if the next one is not doubled.
	Backoff time.Duration `json:",omitempty"`
	// Ran means that the task may have run: a start was decided that was not PrepareOnly.
	Ran bool `json:",omitempty"`
	// Paused means that the task is outside its schedule.
	Paused bool `json:"Resting,omitempty"`
	// PrepareOnly means that the newest attempt only prepares the task, for standby.
	PrepareOnly bool `json:"Rehearsal,omitempty"`
	// PostStart means that the post_start hooks of the running attempt have not succeeded yet.
	PostStart bool `json:",omitempty"`
	// ReportedUnready means that an event has reported the current failure of the readiness probe.
	ReportedUnready bool `json:",omitempty"`
}

// stopReason is why a running task is stopped. A greater value overrides a smaller one.
type stopReason uint8

const (
	reasonNone    stopReason = iota
	reasonRestart            // the task is being restarted
	reasonSibling            // other tasks of the allocation finished, or one failed
	reasonStop               // the allocation should stop
	reasonFailure            // the task is running, but was declared failed
)

// taskShutdown tracks the progress of stopping a task.
type taskShutdown struct {
	Why      stopReason
	SignalAt int64 // when to send the kill signal
	KillAt   int64 // when to kill it forcibly; 0 until the signal is sent
	// Cause is the reason for a restart; "" means a user's request.
	Cause string `json:",omitempty"`
	// Counts means that the restart policy counts this restart as a failure.
	Counts bool `json:",omitempty"`
	// GraceEnd is when a grace_period that includes pre_stop hooks ends; 0 until they start.
	GraceEnd int64 `json:",omitempty"`
}

// newAllocRecord returns the record of a newly received allocation.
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

func (t *taskRecord) addEvent(now int64, kind cluster.EventType, details *cluster.EventDetails) {
	t.Events = t.AddEvent(cluster.TaskEvent{Time: now, Type: kind, Details: details})
}

func (r allocRecord) group() *cluster.TaskGroup { return r.Alloc.Group() }

// spec returns the job's specification of the i-th task.
func (r allocRecord) spec(i int) *cluster.Task { return r.group().Task(r.Tasks[i].Name) }

// editTask returns a copy of the record with the i-th task edited.
func (r allocRecord) editTask(i int, edit func(*taskRecord)) allocRecord {
	r.Tasks = slices.Clone(r.Tasks)
	edit(&r.Tasks[i])
	return r
}

// editTasks returns a copy of the record with every task edited.
func (r allocRecord) editTasks(edit func(int, *taskRecord)) allocRecord {
	r.Tasks = slices.Clone(r.Tasks)
	for i := range r.Tasks {
		edit(i, &r.Tasks[i])
	}
	return r
}

// isValid reports whether a decoded record is safe to resume from.
func (r allocRecord) isValid() bool {
	if r.Version != recordVersion || r.Alloc == nil || r.Alloc.Job == nil || r.Alloc.ID.IsZero() {
		return false
	}
	const limit = 1000 // attempts left to destroy; normally one or two
	for _, t := range r.Tasks {
		if t.Stage > stageExited || t.Attempt < 0 || t.Oldest < 0 || t.Attempt-t.Oldest > limit || t.State > cluster.TaskDead {
			return false
		}
	}
	return r.hasSameTasks(r.Alloc)
}

// hasSameTasks reports whether the allocation has the record's tasks, in any order.
func (r allocRecord) hasSameTasks(a *cluster.Allocation) bool {
	group := a.Group()
	if group == nil || len(group.Tasks) != len(r.Tasks) {
		return false
	}
	return !slices.ContainsFunc(r.Tasks, func(t taskRecord) bool { return group.Task(t.Name) == nil })
}

// hasFailed reports whether a task failed permanently.
func (r allocRecord) hasFailed() bool {
	return slices.ContainsFunc(r.Tasks, func(t taskRecord) bool { return t.State == cluster.TaskDead && t.Failed })
}

// failureStopsTasks reports whether a task failed permanently that the others do not outlast.
func (r allocRecord) failureStopsTasks() bool {
	for i, t := range r.Tasks {
		if t.State == cluster.TaskDead && t.Failed && !r.failsAlone(i) {
			return true
		}
	}
	return false
}

// isDone reports whether every task is dead and destroyed.
func (r allocRecord) isDone() bool {
	return !slices.ContainsFunc(r.Tasks, func(t taskRecord) bool { return t.State != cluster.TaskDead || t.Stage != stageIdle })
}

// hasCompleted reports whether the i-th task has exited successfully and stays stopped because of
// only_on_failure.
func (r allocRecord) hasCompleted(i int) bool {
	return r.spec(i).MayComplete() && r.Tasks[i].ExitedSuccessfully()
}

// isWorkCompleted reports whether enough tasks have completed to complete the allocation.
func (r allocRecord) isWorkCompleted() bool {
	return r.group().IsCompletedBy(func(name string) bool {
		return slices.ContainsFunc(r.Tasks, func(t taskRecord) bool { return t.Name == name && t.ExitedSuccessfully() })
	})
}

// isUp reports whether the task is serving and has finished starting, so its services are registered.
func (t taskRecord) isUp() bool { return t.isLaunched() && !t.Starting }

// isLaunched reports whether the task is serving and its post_start hooks have succeeded.
func (t taskRecord) isLaunched() bool { return t.isServing() && !t.PostStart }

// endAttempt resets what describes a running attempt.
func (t *taskRecord) endAttempt() {
	t.Stage, t.Since = stageExited, 0
	t.PostStart, t.Starting, t.NotReady, t.ReportedUnready = false, false, false, false
}

// isServing reports whether the task is running and not stopping.
func (t taskRecord) isServing() bool { return t.Stage == stageRunning && t.Shutdown.Why == reasonNone }

// withDerivedState recomputes the client status, the passing services and GoodSince.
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

// clientStatus derives the allocation's status from its tasks. It is terminal only when all are
// dead.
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
	case r.hasFailed() || r.Fenced || r.PastDeadline || r.Forced != nil && r.Forced.Reschedule:
		return cluster.ClientFailed
	}
	return cluster.ClientComplete
}

// withAlloc applies an update from the servers. An in-place update for another deployment restarts
// the health watch, and one to another job version ends the tasks' backoff.
func (r allocRecord) withAlloc(a *cluster.Allocation, standby bool, now int64) allocRecord {
	if a.Job.Version != r.Alloc.Job.Version {
		r = r.editTasks(func(_ int, t *taskRecord) {
			if t.Backoff > 0 {
				t.endRestartDelay(now)
			}
		})
	}
	if a.DeploymentID != r.Alloc.DeploymentID {
		r.Health, r.HealthTime, r.GoodSince, r.Watched = cluster.HealthUnknown, 0, 0, now
	}
	r.Alloc, r.Orphan, r.Standby = r.Network.applyTo(a), false, standby
	return r
}

// withOrphaned records that the servers no longer list the allocation.
func (r allocRecord) withOrphaned() allocRecord {
	r.Orphan = true
	return r
}

// withNewAttempt records the next start attempt of the i-th task.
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

// withPendingEvent adds an event to each pending task that explains why it cannot start, unless
// that is already its last event.
func (r allocRecord) withPendingEvent(kind cluster.EventType, reason string, now int64) allocRecord {
	details := cluster.EventDetails{Message: reason}
	return r.editTasks(func(_ int, t *taskRecord) {
		n := len(t.Events)
		isRepeat := n > 0 && t.Events[n-1].Details != nil && *t.Events[n-1].Details == details
		if t.State == cluster.TaskPending && !isRepeat {
			t.addEvent(now, kind, &details)
		}
	})
}

// withStarted records that the driver started the i-th task.
func (r allocRecord) withStarted(i int, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) {
		t.Stage, t.State, t.Since = stageRunning, cluster.TaskRunning, now
		t.Starting, t.NotReady = r.spec(i).StartupProbe != nil, r.spec(i).ReadinessProbe != nil
		if t.PostStart = len(r.spec(i).PostStart) > 0; t.PostStart {
			t.State = cluster.TaskPending
		}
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

// withPrepared records that the i-th task, in standby, is ready to start.
func (r allocRecord) withPrepared(i int, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) {
		t.Stage, t.Tried = stageExited, 0 // the health deadline counts from the real start
		t.addEvent(now, cluster.EventReady, nil)
	})
}

// withNotice records a progress notice. It replaces the previous notice if that is the task's last
// event.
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

// withStartFailure records that the i-th task failed to start, and applies the restart policy. kind
// distinguishes setup failures from driver failures.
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
		r.applyRestartPolicy(i, t, attemptOutcome{Unrecoverable: unrecoverable && !r.group().Pod}, at) // a pod outlasts its containers
	})
}

// stepInput holds the inputs of a state transition other than the record: desired state, time and
// randomness.
type stepInput struct {
	desiredState
	Now      int64
	Jitter   float64       // 0..1
	MaxKill  time.Duration // upper limit for kill_timeout
	MaxGrace time.Duration // upper limit for grace_period; 0 for none
}

// withExit records the exit of the i-th task. The restart decision is made here, once, and
// journaled together with the exit.
func (r allocRecord) withExit(i int, exit driver.Exit, at stepInput) allocRecord {
	ended := at.Now // or earlier, if the exit was noticed late
	if when := exit.At.UnixNano(); !exit.At.IsZero() && when < ended {
		ended = when
	}
	// A short-lived task may exit before the driver reports its start. Keep the times in order.
	ended = max(ended, min(r.Tasks[i].Since, at.Now))
	stopping := r.lifecycle().stopReason(r.spec(i), at.desiredState) != reasonNone
	return r.editTask(i, func(t *taskRecord) {
		ran := time.Duration(ended - cmp.Or(t.Since, ended))
		t.endAttempt()
		reason, cause, counts := t.Shutdown.Why, t.Shutdown.Cause, t.Shutdown.Counts
		if reason != reasonNone && t.Shutdown.KillAt == 0 && t.Shutdown.SignalAt <= at.Now { // it exited before the signal was recorded
			t.addEvent(ended, cluster.EventKilling, killingDetails(r.spec(i).KillSignal, stopTimeout(r.spec(i), at.MaxKill, at.MaxGrace)))
		}
		t.Shutdown = taskShutdown{}
		t.addEvent(ended, cluster.EventTerminated, &cluster.EventDetails{ExitCode: exit.Code, Signal: exit.Signal,
			OOMKilled: exit.OOMKilled, Message: exit.Message})
		switch {
		case reason > reasonRestart || stopping:
			t.addEvent(at.Now, cluster.EventKilled, nil)
			t.markDead(ended, reason == reasonFailure && !stopping)
		case reason == reasonRestart && counts:
			r.applyRestartPolicy(i, t, attemptOutcome{Ran: ran}, at)
		case reason == reasonRestart:
			t.Backoff = 0
			t.scheduleRestart(at.Now, 0, cmp.Or(cause, "User requested a restart"))
		case exit.Interrupted && !r.Alloc.Job.IsBatch() && r.spec(i).IsLongRunning(): // as after a reboot
			t.State, t.Due, t.Backoff = cluster.TaskPending, at.Now, 0
			t.addEvent(at.Now, cluster.EventRestarting, &cluster.EventDetails{Message: cluster.HostStoppedTask})
		default:
			r.applyRestartPolicy(i, t, attemptOutcome{Success: exit.Successful(), Ran: ran}, at)
		}
	})
}

func (r allocRecord) applyRestartPolicy(i int, t *taskRecord, o attemptOutcome, at stepInput) {
	o.Batch = r.Alloc.Job.IsBatch() || r.spec(i).MayComplete()
	if spec := r.spec(i); spec.Lifecycle != nil {
		o.Batch = !spec.IsLongRunning()
	}
	t.Backoff = nextBackoff(r.spec(i).RestartPolicy, t.Backoff, o.Ran)
	v := decideRestart(r.spec(i).RestartPolicy, t.Window, o, t.Backoff, at.Now, at.Jitter)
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

// scheduleRestart makes the task start again after a delay.
func (t *taskRecord) scheduleRestart(now int64, delay time.Duration, reason string) {
	t.State, t.Due = cluster.TaskPending, now+int64(delay)
	t.Restarts++
	t.LastRestart = now
	t.addEvent(now, cluster.EventRestarting, &cluster.EventDetails{Message: reason, StartDelay: delay})
}

// endRestartDelay makes a waiting task start now, and resets its backoff.
func (t *taskRecord) endRestartDelay(now int64) { t.Due, t.Backoff = min(t.Due, now), 0 }

func (t *taskRecord) markDead(now int64, failed bool) {
	t.State, t.Failed, t.FinishedAt, t.Since = cluster.TaskDead, failed, now, 0
}

// withFinished records that the idle or exited i-th task will not run again.
func (r allocRecord) withFinished(i int, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) { t.markDead(now, false) })
}

// withDestroyed records that the driver has destroyed the i-th task.
func (r allocRecord) withDestroyed(i int) allocRecord {
	return r.editTask(i, func(t *taskRecord) { t.Stage, t.Shutdown = stageIdle, taskShutdown{} })
}

// withShutdown records that the running i-th task must stop, with the kill signal due at signalAt.
func (r allocRecord) withShutdown(i int, reason stopReason, signalAt, now int64) allocRecord {
	sibling, leaderDead := "", r.lifecycle().leaderDead
	for _, t := range r.Tasks {
		if t.State == cluster.TaskDead && t.Failed {
			sibling = t.Name
		}
	}
	return r.editTask(i, func(t *taskRecord) {
		if t.Shutdown.Why != reasonNone { // already stopping: only update the reason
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

// withStopSignal records that the i-th task got its kill signal. It is killed forcibly after the
// timeout. signal is "" if it is unknown.
func (r allocRecord) withStopSignal(i int, signal string, timeout time.Duration, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) {
		t.Shutdown.KillAt = now + int64(timeout)
		t.addEvent(now, cluster.EventKilling, killingDetails(signal, timeout))
	})
}

// killingDetails describes a stop by a signal, given as in a job or an image, or "" if it is unknown.
func killingDetails(signal string, timeout time.Duration) *cluster.EventDetails {
	details := &cluster.EventDetails{Timeout: timeout}
	signal = strings.TrimPrefix(strings.ToUpper(strings.TrimSpace(signal)), "SIG")
	if _, err := strconv.Atoi(signal); err == nil {
		details.Message = "Sent signal " + signal
	} else if signal != "" {
		details.Message = "Sent SIG" + signal
	}
	return details
}

// withRestart begins a restart of the i-th task that does not count as a failure, such as for a
// changed template.
func (r allocRecord) withRestart(i int, cause string, now int64) allocRecord {
	return r.withRestartSignaled(i, cause, "", now)
}

// withRestartSignaled begins a restart of the running i-th task, with an event for the reason and
// its code.
func (r allocRecord) withRestartSignaled(i int, cause string, code cluster.CauseCode, now int64) allocRecord {
	if !r.Tasks[i].isServing() {
		return r // not running or already stopping: its next start picks up the change
	}
	return r.editTask(i, func(t *taskRecord) {
		t.addEvent(now, cluster.EventRestartSignaled, &cluster.EventDetails{Message: cause, Cause: code})
		t.Shutdown = taskShutdown{Why: reasonRestart, SignalAt: now + int64(r.shutdownDelay(i, reasonRestart)), Cause: cause}
	})
}

// withCheckRestart begins a restart of the running i-th task for check_restart or a probe. It counts
// as a failure.
func (r allocRecord) withCheckRestart(i int, cause string, now int64) allocRecord {
	if !r.Tasks[i].isServing() {
		return r
	}
	return r.withRestartSignaled(i, cause, cluster.CauseCheckFailing, now).editTask(i, func(t *taskRecord) { t.Shutdown.Counts = true })
}

// withFailure stops the running i-th task and fails it permanently.
func (r allocRecord) withFailure(i int, cause string, now int64) allocRecord {
	if !r.Tasks[i].isServing() {
		return r
	}
	return r.editTask(i, func(t *taskRecord) {
		t.addEvent(now, cluster.EventNotRestarting, &cluster.EventDetails{Message: cause, FailsTask: true})
		t.Shutdown = taskShutdown{Why: reasonFailure, SignalAt: now}
	})
}

// withUserRestart applies a user's restart request to the i-th task. A running task is stopped
// first, and one in its restart delay starts now. If dead is set, a task that completed
// successfully also starts again.
func (r allocRecord) withUserRestart(i int, dead bool, now int64) allocRecord {
	t, c := r.Tasks[i], r.lifecycle()
	switch {
	case t.isServing():
		return r.withShutdown(i, reasonRestart, now+int64(r.shutdownDelay(i, reasonRestart)), now)
	case t.State == cluster.TaskPending:
		return r.editTask(i, func(t *taskRecord) { t.endRestartDelay(now) })
	case t.State == cluster.TaskDead && dead && !t.Failed && !c.failed && !c.leaderDead && !c.workDone && r.spec(i).Hook() != cluster.HookPoststop:
		return r.editTask(i, func(t *taskRecord) {
			t.FinishedAt = 0
			t.scheduleRestart(now, 0, "User requested a restart")
		})
	}
	return r
}

// withEvent adds an event to the i-th task.
func (r allocRecord) withEvent(i int, kind cluster.EventType, text string, now int64) allocRecord {
	return r.editTask(i, func(t *taskRecord) { t.addEvent(now, kind, &cluster.EventDetails{Message: text}) })
}

// withCheckEvent stores the result of a check. A container's health check belongs to no service, so
// its failure and recovery are also recorded as task events.
func (r allocRecord) withCheckEvent(c allocCheck, result string, now int64) allocRecord {
	failed, fails := r.Checks[c.id] == cluster.CheckFailure, result == cluster.CheckFailure
	if c.serviceBit == noService && failed && result == cluster.CheckPending {
		return r // it has not recovered yet
	}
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

// oomEventInterval is the minimum time between consecutive OOM events of a task.
const oomEventInterval = 5 * time.Minute

// withOOMKills records how many processes the OOM killer has killed in the i-th task, which is
// still running. It replaces a directly preceding OOM event.
func (r allocRecord) withOOMKills(i, kills int, now int64) allocRecord {
	events := r.Tasks[i].Events
	last := len(events) - 1
	repeated := last >= 0 && events[last].IsChildOOMKill()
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

// withClockStep adjusts the record after the host's clock was set, so that its waits and deadlines
// neither pass at once nor last for months.
func (r allocRecord) withClockStep(step time.Duration, now int64) allocRecord {
	return r.withNewHealthWatch(now).editTasks(func(_ int, t *taskRecord) {
		if t.Due != 0 && step < 0 {
			t.Due += int64(step)
		}
		for _, at := range []*int64{&t.Shutdown.SignalAt, &t.Shutdown.KillAt, &t.Shutdown.GraceEnd} {
			if *at != 0 {
				*at += int64(step)
			}
		}
	})
}

// withBootID adjusts the record after a reboot: nothing is running, and tasks that were start again
// without counting as a failure. The newest attempt may be missing from the journal, so one more
// attempt is destroyed. It does nothing if the boot ID is unchanged.
func (r allocRecord) withBootID(boot string, now int64) allocRecord {
	if r.Boot == boot {
		return r
	}
	r.Boot, r.GoodSince, r.Checks = boot, 0, nil
	r = r.editTasks(func(i int, t *taskRecord) {
		t.Due = min(t.Due, now) // the clock can be decades behind
		if t.State == cluster.TaskDead && t.Stage == stageIdle {
			return
		}
		ran := t.Stage == stageStarting || t.Stage == stageRunning
		reason := t.Shutdown.Why
		t.endAttempt()
		t.Shutdown = taskShutdown{}
		t.Attempt++
		if t.State == cluster.TaskDead || !ran {
			return
		}
		if reason > reasonRestart {
			t.markDead(now, reason == reasonFailure)
			return
		}
		t.State, t.Due, t.Backoff = cluster.TaskPending, now, 0
		t.addEvent(now, cluster.EventRestarting, &cluster.EventDetails{Message: cluster.HostRebooted})
	})
	return r.withPrestartRepeated(now)
}

// withPrestartRepeated runs the completed prestart tasks again after a reboot if the group is a pod, or has
// a scratch volume in memory.
func (r allocRecord) withPrestartRepeated(now int64) allocRecord {
	g, message := r.group(), cluster.HostRebooted
	switch {
	case g == nil || r.Alloc.Terminal():
		return r
	case slices.ContainsFunc(g.ScratchVolumes, func(v cluster.ScratchVolume) bool { return v.Memory }):
		message += ", which emptied the scratch volumes in memory"
	case !g.Pod:
		return r
	}
	if c := r.lifecycle(); c.failed || c.leaderDead || c.workDone {
		return r
	}
	return r.editTasks(func(i int, t *taskRecord) {
		if t.State == cluster.TaskDead && r.spec(i).Hook() == cluster.HookPrestart {
			t.State, t.Due, t.FinishedAt = cluster.TaskPending, now, 0
			t.addEvent(now, cluster.EventRestarting, &cluster.EventDetails{Message: message})
		}
	})
}

// allocUpdate returns the status to report to the servers.
func (r allocRecord) allocUpdate() cluster.AllocUpdate {
	r = r.asReported()
	u := cluster.AllocUpdate{ID: r.Alloc.ID, ClientStatus: r.Status, ClientDescription: r.description(),
		Health: r.Health, HealthTime: r.HealthTime, Passing: r.Passing}
	if r.Health != cluster.HealthUnknown {
		u.DeploymentID = r.Alloc.DeploymentID
	}
	if r.Network != nil {
		u.NetworkStatus = &r.Network.Status
	}
	for i := range r.group().Tasks { // the group's task order may have changed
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
		if r.Forced != nil && r.Forced.Reschedule {
			return "Cannot run on this node: " + r.Forced.Reason
		}
		if r.PastDeadline {
			return r.deadlineMessage()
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

// failureDescription explains why the allocation failed. It names a failed lifecycle task, which
// users tend to overlook.
func (r allocRecord) failureDescription() string {
	for i, t := range r.Tasks {
		if hook := r.spec(i).Hook(); hook != "" && t.Failed {
			return fmt.Sprintf("Failed tasks: the %s task %q: %s", hook, t.Name, t.lastExitMessage())
		}
	}
	return "Failed tasks"
}

// lastExitMessage describes how the task's newest attempt exited, or why it could not start.
func (t taskRecord) lastExitMessage() string {
	for _, e := range slices.Backward(t.Events) {
		switch e.Type {
		case cluster.EventTerminated, cluster.EventDriverFailure, cluster.EventSetupFailure:
			return e.DisplayMessage()
		}
	}
	return "unknown reason"
}
