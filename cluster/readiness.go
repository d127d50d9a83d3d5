// This file derives an allocation's readiness from its task states, and explains it.

package cluster

import (
	"fmt"
	"slices"
	"time"
)

// TasksReady reports whether, by its node's last report, the allocation's main tasks and sidecars are all
// running and pass their startup and readiness probes. Unlike Health, it can change at any time.
func (a *Allocation) TasksReady() bool {
	return a.ClientStatus == ClientRunning && !a.ServerTerminal() && a.Group() != nil && a.unreadyTask() == nil
}

// unreadyTask returns a task that keeps the allocation from being ready, or nil. It prefers one that is
// running, because the others may be waiting for it.
func (a *Allocation) unreadyTask() (found *Task) {
	g := a.Group()
	for i := range g.Tasks {
		t := &g.Tasks[i]
		switch state := a.Task(t.Name); {
		case !t.IsLongRunning():
		case state != nil && state.State == TaskRunning:
			if state.Starting || state.NotReady {
				return t
			}
		case found == nil && t.Schedule == nil && !(t.MayComplete() && a.taskExitedSuccessfully(t.Name)):
			found = t
		}
	}
	return found
}

// awaitsReadiness reports whether the allocation is running but not ready, in a group whose traffic
// depends on that.
func (a *Allocation) awaitsReadiness() bool {
	g := a.Group()
	if a.ClientStatus != ClientRunning || g == nil || !g.HasProbes() && len(g.Aliases) == 0 {
		return false
	}
	finishing := slices.ContainsFunc(a.TaskStates, func(s TaskState) bool {
		t := g.Task(s.Name)
		return s.State == TaskDead && t != nil && t.IsLongRunning() && !t.MayComplete()
	})
	return !finishing && a.unreadyTask() != nil
}

// unreadyReason says why an allocation that awaits readiness is not ready. task is the task to look at,
// and failing is set if it has finished starting.
func (a *Allocation) unreadyReason() (task, text string, failing bool) {
	task = a.unreadyTask().Name
	switch state, initTask := a.Task(task), a.runningInitTask(); {
	case state != nil && state.Starting:
		return task, fmt.Sprintf("task %q has not passed its startup probe yet", task), false
	case initTask != "":
		return initTask, fmt.Sprintf("the main tasks are waiting for the prestart task %q to complete", initTask), false
	case state != nil && state.NotReady:
		return task, fmt.Sprintf("task %q does not pass its readiness probe", task), true
	}
	return task, fmt.Sprintf("task %q is not running", task), false
}

// explainUnready describes an allocation that awaits readiness. settled means that no deployment waits
// for it.
func (di *DiagnosisInput) explainUnready(a *Allocation, c *Cause, settled bool) {
	task, text, failing := a.unreadyReason()
	c.Task, c.Since, c.Text = task, a.lastTransition(), "the allocation is not ready: "+text
	if failing {
		failing = di.Now.Sub(time.Unix(0, c.Since))-startGrace > a.Group().Task(task).ReadinessProbe.initialDelay()
	}
	if !failing && a.Health != HealthUnhealthy {
		c.Code, c.Waits = CauseStarting, true
		return
	}
	c.Code, c.Logged, c.Waits = CauseCheckFailing, true, !settled
	if state := a.Task(task); state != nil && len(state.Events) > 0 {
		if last := state.Events[len(state.Events)-1]; last.Type == EventHookMessage {
			c.Details, c.Since = []string{last.DisplayMessage()}, last.Time
		}
	}
	di.addRemedies(a, c)
}
