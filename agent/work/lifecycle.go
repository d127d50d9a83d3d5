package work

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// lifecyclePhase is how far an allocation has come. It follows from the record alone, and says whose turn it is to begin and to end:
//
//	prestart → main tasks → poststart → the work's end → leader, other tasks, sidecars → poststop
type lifecyclePhase struct {
	prestartDone bool // every prestart task ended well or, as a sidecar, runs
	mainStarted  bool // every main task runs, or ended well
	workDone     bool // all ended for good that is no sidecar, and not for later
	leaderDead   bool // the leader ended for good
	failed       bool // a task failed for good
	mayHaveRun   bool // something may have run
	allGone      bool // nothing is left of any task, but for those that come after the others

	// What may be running now.

	leaderActive, mainActive, workActive bool // … that is no sidecar, and not for later
}

func (r allocRecord) lifecycle() lifecyclePhase {
	c := lifecyclePhase{prestartDone: true, mainStarted: true, workDone: true, allGone: true, failed: r.hasFailed()}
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
			c.prestartDone = c.prestartDone && (spec.Lasts() && (t.isServing() || t.Paused) || !spec.Lasts() && succeeded)
		}
		if hook == "" {
			c.mainStarted = c.mainStarted && (t.isServing() || t.Paused || succeeded)
			c.mainActive = c.mainActive || active
		}
		if hook == "" || !spec.Lasts() {
			c.workDone = c.workDone && dead
			c.workActive = c.workActive || active
		}
		if spec.Leads() {
			c.leaderDead, c.leaderActive = dead, active
		}
	}
	return c
}

// canStart reports whether it is the task's turn to begin.
func (p lifecyclePhase) canStart(t *cluster.Task) bool {
	switch t.Hook() {
	case cluster.HookPrestart:
		return t.Lasts() || !p.mainActive
	case cluster.HookPoststart:
		return p.mainStarted
	case cluster.HookPoststop:
		return p.allGone
	}
	return p.prestartDone
}

// canStop reports whether it is the task's turn to be asked to end, if all are to end.
func (p lifecyclePhase) canStop(t *cluster.Task) bool {
	switch {
	case t.Leads() || t.Hook() == cluster.HookPoststop:
		return true
	case t.Hook() != "" && t.Lasts():
		return !p.workActive
	}
	return !p.leaderActive
}

// stopReason is why the task is to end, or not to begin, whatever it does itself; reasonNone if it may live. What comes after the others has
// nothing to do where none of them ever ran, and no time in a hurry.
func (p lifecyclePhase) stopReason(t *cluster.Task, w desiredState) stopReason {
	switch {
	case t.Hook() == cluster.HookPoststop:
		if w.Immediate || p.allGone && !p.mayHaveRun {
			return reasonStop
		}
	case w.Stop:
		return reasonStop
	case p.failed, p.leaderDead, p.workDone && t.Hook() != "" && t.Lasts():
		return reasonSibling
	}
	return reasonNone
}

// dependsOnPrestart reports whether the i-th task may need what a task before it leaves: before that has run, nobody can say that it lacks something.
func (r allocRecord) dependsOnPrestart(i int) bool {
	return r.spec(i).Hook() != cluster.HookPrestart && slices.ContainsFunc(r.group().Tasks, func(t cluster.Task) bool {
		return t.Hook() == cluster.HookPrestart && !t.Lasts()
	})
}
