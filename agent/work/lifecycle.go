package work

import (
	"math"
	"slices"

	"github.com/cluster/cluster/agent/work/internal/checks"
	"github.com/cluster/cluster/cluster"
)

// lifecyclePhase summarizes where an allocation is in the task lifecycle. It is derived from the
// record alone, and decides which tasks may start and stop:
//
//	prestart → main tasks → poststart → work done → leader, other tasks, sidecars → poststop
type lifecyclePhase struct {
	prestartDone bool // every prestart task succeeded or, if a sidecar, has started
	mainStarted  bool // every main task is running or succeeded
	workDone     bool // all tasks are dead, except sidecars and poststop tasks
	leaderDead   bool
	failed       bool // a task failed permanently, which stops the others
	mayHaveRun   bool // a task may have run
	allGone      bool // all tasks except poststop tasks are dead and destroyed

	startOrder int // the highest order of prestart tasks that may start
	stopOrder  int // the highest order among the prestart sidecars that may be starting or running

	// These report which kinds of task may be starting or running.

	leaderActive, mainActive, workActive bool // work: neither a sidecar nor a poststop task
}

func (r allocRecord) lifecycle() lifecyclePhase {
	c := lifecyclePhase{prestartDone: true, mainStarted: true, workDone: true, allGone: true, failed: r.failureStopsTasks(), startOrder: math.MaxInt}
	for i := range r.Tasks {
		t, spec := &r.Tasks[i], r.spec(i)
		hook := spec.Hook()
		if hook == cluster.HookPoststop {
			continue
		}
		dead, active := t.State == cluster.TaskDead, t.Stage == stageStarting || t.Stage == stageRunning
		succeeded := dead && !t.Failed
		c.mayHaveRun = c.mayHaveRun || t.Ran
		c.allGone = c.allGone && dead && t.Stage == stageIdle
		if hook == cluster.HookPrestart {
			if done := spec.IsLongRunning() && (t.isUp() || t.Paused) || !spec.IsLongRunning() && succeeded; !done {
				c.prestartDone, c.startOrder = false, min(c.startOrder, spec.StartOrder())
			}
			if active && spec.IsLongRunning() {
				c.stopOrder = max(c.stopOrder, spec.StartOrder())
			}
		}
		if hook == "" {
			c.mainStarted = c.mainStarted && (t.isUp() || t.Paused || succeeded)
			c.mainActive = c.mainActive || active
		}
		if hook == "" || !spec.IsLongRunning() {
			c.workDone = c.workDone && dead
			c.workActive = c.workActive || active
		}
		if spec.Leads() {
			c.leaderDead, c.leaderActive = dead, active
		}
	}
	return c
}

// canStart reports whether the lifecycle order allows the task to start.
func (p lifecyclePhase) canStart(t *cluster.Task) bool {
	switch t.Hook() {
	case cluster.HookPrestart:
		return t.StartOrder() <= p.startOrder && (t.IsLongRunning() || !p.mainActive)
	case cluster.HookPoststart:
		return p.mainStarted
	case cluster.HookPoststop:
		return p.allGone
	}
	return p.prestartDone
}

// canStop reports whether the shutdown order allows signaling the task when all tasks are stopping.
func (p lifecyclePhase) canStop(t *cluster.Task) bool {
	switch {
	case t.Leads() || t.Hook() == cluster.HookPoststop:
		return true
	case t.Hook() != "" && t.IsLongRunning():
		return !p.workActive && (t.Hook() != cluster.HookPrestart || t.StartOrder() >= p.stopOrder)
	}
	return !p.leaderActive
}

// stopReason returns why the task must stop or must not start, or reasonNone. Poststop tasks are
// skipped if no other task ever ran, or if the stop is immediate.
func (p lifecyclePhase) stopReason(t *cluster.Task, w desiredState) stopReason {
	switch {
	case t.Hook() == cluster.HookPoststop:
		if w.Immediate || p.allGone && !p.mayHaveRun {
			return reasonStop
		}
	case w.Stop:
		return reasonStop
	case p.failed, p.leaderDead, p.workDone && t.Hook() != "" && t.IsLongRunning():
		return reasonSibling
	}
	return reasonNone
}

// dependsOnPrestart reports whether the i-th task may need the output of a prestart task. Until
// that has run, a missing file is not an error.
func (r allocRecord) dependsOnPrestart(i int) bool {
	spec := r.spec(i)
	return slices.ContainsFunc(r.group().Tasks, func(t cluster.Task) bool {
		return t.Hook() == cluster.HookPrestart && !t.IsLongRunning() && (spec.Hook() != cluster.HookPrestart || t.StartOrder() < spec.StartOrder())
	})
}

// awaitsHealth reports whether the i-th task must not start, because it has wait_for_healthy and a check or
// readiness probe of a main task does not pass. never means that the task has exited for which it waits.
func (r allocRecord) awaitsHealth(i int) (waits, never bool) {
	if l := r.spec(i).Lifecycle; l == nil || !l.WaitForHealthy {
		return false, false
	}
	for _, p := range r.probes() {
		if p.name == cluster.ReadinessProbe && r.spec(p.task).Lifecycle == nil && !r.passesProbe(p) {
			waits, never = true, never || r.Tasks[p.task].State == cluster.TaskDead
		}
	}
	for _, c := range r.checks() {
		owner := slices.IndexFunc(r.Tasks, func(t taskRecord) bool { return t.Name == c.owner })
		if owner >= 0 && r.spec(owner).Lifecycle == nil && !checks.IsDiscoverable(r.Checks[c.id]) {
			waits, never = true, never || r.Tasks[owner].State == cluster.TaskDead
		}
	}
	return waits, never
}
