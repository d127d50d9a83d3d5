// This file ends allocations whose tasks cannot run, or cannot be stopped, because a disk has failed.
//
// A process that waits for a hung disk survives SIGKILL, and drivers cannot clean up on a broken disk.
// But a killed process never runs its own code again. So a forced stop kills the tasks and then reports
// them as dead. The record keeps their real stage, so that nothing on this node takes over their ports
// or volumes before they are gone.

package work

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// forcedStop is the persisted state of a forced stop.
type forcedStop struct {
	Reason string
	// Reschedule fails the allocation, so that the servers replace it on another node.
	Reschedule bool `json:",omitempty"`
	// KilledAt is when SIGKILL was delivered, from which on the tasks are reported as dead; or 0.
	KilledAt int64 `json:",omitempty"`
}

const (
	// unhealthyGrace is how long running tasks on a failed disk may be unhealthy; see isUnhealthy.
	unhealthyGrace = 20 * time.Second
	// unkillableGrace is how long a task may outlast SIGKILL while no disk is known to have failed.
	unkillableGrace = 2 * time.Minute
	// forcedKillTimeout limits one attempt to kill the tasks, and is the time between attempts.
	forcedKillTimeout = 5 * time.Second
)

// forceInput is what decideForcedStop needs besides the record.
type forceInput struct {
	Node           *cluster.Node
	Registered     bool    // the servers know of the node's disk failure
	StoppingSince  int64   // 0 unless the allocation should stop
	UnhealthySince int64   // since when it is unhealthy on a failed disk, or 0
	VolumeFenced   *string // why it has lost a replicated volume, or nil
	MaxKill        time.Duration
	MaxGrace       time.Duration
	Now            int64
}

// decideForcedStop returns the forced stop that the allocation needs, and when it is due; 0 means never.
func (r allocRecord) decideForcedStop(in forceInput) (stop forcedStop, at int64) {
	if in.VolumeFenced != nil {
		return forcedStop{Reason: *in.VolumeFenced, Reschedule: in.StoppingSince == 0}, in.Now
	}
	failure := in.Node.DiskFailure
	if v := in.Node.FailedVolumeOf(r.Alloc); v != nil && failure == nil {
		failure = &v.DiskFailure
	}
	if failure == nil {
		if in.StoppingSince == 0 {
			return stop, 0
		}
		return forcedStop{Reason: "the task does not exit after SIGKILL"}, r.unkillableAt()
	}
	stop.Reason = failure.String()
	switch stateful := r.group().WritesVolumes(); {
	case stateful && (r.Alloc.ClientStatus == cluster.ClientLost || r.Orphan):
		return stop, in.Now // its volume may have been restored elsewhere, so it must not confirm another write
	case in.StoppingSince != 0:
		return stop, in.StoppingSince + int64(r.gracefulStopTime(in.MaxKill, in.MaxGrace, in.Node.DiskFailure == nil))
	case stateful || r.Alloc.Job.IsSystem() || in.Node.DiskFailure == nil: // it waits for the disk
		return stop, 0
	case !in.Registered: // the replacement could be placed here again
		return stop, 0
	}
	stop.Reschedule = true
	switch {
	case r.needsTaskStart():
		return stop, in.Now
	case in.UnhealthySince != 0:
		return stop, in.UnhealthySince + int64(unhealthyGrace)
	}
	return stop, 0
}

// unkillableAt returns when a task that is still running counts as unkillable, or 0.
func (r allocRecord) unkillableAt() (at int64) {
	for _, t := range r.Tasks {
		if t.Stage == stageRunning && t.Shutdown.KillAt != 0 {
			at = max(at, t.Shutdown.KillAt+int64(unkillableGrace))
		}
	}
	return at
}

// gracefulStopTime returns the longest time that stopping the tasks one after another may take.
// canStart tells whether poststop tasks can still run.
func (r allocRecord) gracefulStopTime(maxKill, maxGrace time.Duration, canStart bool) time.Duration {
	if !canStart && !slices.ContainsFunc(r.Tasks, func(t taskRecord) bool { return t.Stage == stageRunning }) {
		return 0
	}
	var delay, timeouts time.Duration
	for i := range r.Tasks {
		delay = max(delay, r.shutdownDelay(i, reasonStop))
		timeouts += stopTimeout(r.spec(i), maxKill, maxGrace)
	}
	return delay + timeouts + time.Second
}

// needsTaskStart reports whether the allocation works only after a task has started or restarted.
func (r allocRecord) needsTaskStart() bool {
	for i, t := range r.Tasks {
		if t.State != cluster.TaskDead && !t.isServing() && !t.Paused && r.spec(i).Hook() != cluster.HookPoststop {
			return true
		}
	}
	return false
}

// isUnhealthy reports whether a check or probe fails or, without any, whether a process is blocked.
func (r *allocRunner) isUnhealthy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	hasCheck := false
	for _, c := range r.rec.activeChecks() {
		if r.rec.Checks[c.id] == cluster.CheckFailure {
			return true
		}
		hasCheck = hasCheck || r.checkResults[c.id].Status != "" // "" for an image without a health check
	}
	for _, p := range r.rec.probes() {
		if p.name == cluster.ReadinessProbe && r.rec.Tasks[p.task].ReportedUnready {
			return true
		}
		hasCheck = hasCheck || p.name != cluster.StartupProbe
	}
	return !hasCheck && r.blockedOnDisk.Load()
}

// withForcedStop begins a forced stop. The running tasks are due to be killed at once.
func (r allocRecord) withForcedStop(stop forcedStop, now int64) allocRecord {
	r.Forced = &stop
	return r.editTasks(func(_ int, t *taskRecord) {
		if t.State == cluster.TaskDead {
			return
		}
		if stop.Reschedule {
			t.addEvent(now, cluster.EventNotRestarting, &cluster.EventDetails{
				Message: "Rescheduling on another node: " + stop.Reason, Cause: cluster.CauseDiskFailed, FailsTask: true})
		} else {
			t.addEvent(now, cluster.EventHookMessage, &cluster.EventDetails{Message: "Forcing the stop: " + stop.Reason})
		}
		if t.Stage == stageRunning {
			t.Shutdown = taskShutdown{Why: max(reasonStop, t.Shutdown.Why), SignalAt: now, KillAt: now}
		}
	})
}

// asReported returns the record as the servers should see it.
func (r allocRecord) asReported() allocRecord {
	if r.Forced == nil || r.Forced.KilledAt == 0 {
		return r
	}
	r = r.editTasks(func(_ int, t *taskRecord) {
		if t.State != cluster.TaskDead {
			t.markDead(r.Forced.KilledAt, t.Shutdown.Why == reasonFailure)
		}
	})
	r.Status = max(r.Status, r.clientStatus())
	return r
}

// forceState is the part of a forced stop that is not persisted.
type forceState struct {
	stoppingSince, unhealthySince int64
	killing                       bool // a kill is in flight
	retryAt                       int64
}

// sinceWhen returns since when a condition holds, given the previous result.
func sinceWhen(holds bool, since int64) int64 {
	if !holds {
		return 0
	}
	return earlier(since, now())
}

// syncForcedStop begins or continues a forced stop, and returns when to call it again (0: after an
// event).
func (r *allocRunner) syncForcedStop(ctx context.Context) int64 {
	f, self := &r.force, r.node.Self()
	if r.rec.Status.Terminal() || r.rec.group() == nil {
		return 0
	}
	if r.rec.Forced == nil {
		f.stoppingSince = sinceWhen(r.rec.isStopping() || r.shuttingDown, f.stoppingSince)
		f.unhealthySince = sinceWhen(self.DiskFailure != nil && r.isUnhealthy(), f.unhealthySince)
		in := forceInput{Node: self, Registered: r.node.failureRegistered.Load(), StoppingSince: f.stoppingSince,
			UnhealthySince: f.unhealthySince, VolumeFenced: r.volumeFenced.Load(), MaxKill: r.node.config.MaxKillTimeout,
			MaxGrace: r.node.config.MaxGracePeriod, Now: r.now()}
		stop, at := r.rec.decideForcedStop(in)
		if at == 0 || at > in.Now {
			return at
		}
		r.killTasks(ctx) // first, because the next lines may wait for the disk
		r.setRecord(r.rec.withForcedStop(stop, in.Now), persistSync)
		r.log.Warn("forcing the allocation to stop", "why", stop.Reason)
	}
	switch {
	case r.rec.Forced.KilledAt != 0 || f.killing:
	case f.retryAt > now():
		return f.retryAt
	default:
		r.killTasks(ctx)
	}
	return 0
}

// killTasks sends SIGKILL to the running tasks. Docker Engine may not respond on a failed disk. The
// tasks then count as killed anyway, like those of a lost node, unless they must never run twice.
func (r *allocRunner) killTasks(ctx context.Context) {
	rec, delivered := r.rec, true
	r.force.killing = true
	r.runAsync(ctx, func() {
		for i, t := range rec.Tasks {
			if t.Stage == stageRunning {
				err := signalWithTimeout(ctx, r.driver(rec.spec(i)), taskID(r.id, t.Name, t.Attempt), "SIGKILL", forcedKillTimeout)
				delivered = delivered && (err == nil || errors.Is(err, driver.ErrUnknown))
			}
		}
	}, func() {
		r.force.killing, r.force.retryAt = false, now()+int64(forcedKillTimeout)
		self := r.node.Self()
		_, fenced := r.node.fenceSpecOf(rec.Alloc)
		diskFailed := self.DiskFailure != nil || self.FailedVolumeOf(rec.Alloc) != nil
		if delivered || diskFailed && !fenced && !rec.group().Unique() {
			next, stop := r.rec, *r.rec.Forced
			stop.KilledAt, next.Forced = now(), &stop
			r.setRecord(next, persistSync)
		}
	})
}
