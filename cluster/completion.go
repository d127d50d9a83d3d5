// This file decides when a service or system allocation is complete (restart.only_on_failure).

package cluster

import "slices"

// MayComplete reports whether the task is a main task that stays stopped after exit code 0, even in
// a service or system job.
func (t *Task) MayComplete() bool { return t.RestartPolicy.OnlyOnFailure && t.Lifecycle == nil }

// MayComplete reports whether any task of the group does; see [Task.MayComplete].
func (g *TaskGroup) MayComplete() bool {
	for i := range g.Tasks {
		if g.Tasks[i].MayComplete() {
			return true
		}
	}
	return false
}

// ExitedSuccessfully reports whether the task is dead because it exited with code 0 on its own. A
// task that was told to stop has not, whatever its exit code.
func (t *TaskState) ExitedSuccessfully() bool {
	if t.State != TaskDead || t.Failed {
		return false
	}
	for _, e := range slices.Backward(t.Events) {
		switch e.Type {
		case EventHookMessage, EventDriver, EventSignaling, EventReconnected: // these can follow an exit
		default:
			return e.Type == EventTerminated && (e.Details == nil || e.Details.ExitCode == 0 && e.Details.Signal == 0)
		}
	}
	return false
}

// IsCompletedBy reports whether the group's work is done: its leader task or all of its main tasks
// have completed.
func (g *TaskGroup) IsCompletedBy(completed func(task string) bool) bool {
	all := g.MayComplete()
	for i := range g.Tasks {
		t := &g.Tasks[i]
		if t.Lifecycle != nil {
			continue
		}
		done := t.MayComplete() && completed(t.Name)
		if done && t.Leads() {
			return true
		}
		all = all && done
	}
	return all
}

// RanToCompletion reports whether the allocation is complete because of only_on_failure, and has not
// been stopped since. It keeps its slot until the job changes. An allocation that its node stopped,
// as when the host shuts down, has the same client status but has not run to completion.
func (a *Allocation) RanToCompletion() bool {
	if a.ClientStatus != ClientComplete || a.ServerTerminal() {
		return false
	}
	g := a.Group()
	return g != nil && g.IsCompletedBy(a.taskExitedSuccessfully)
}

func (a *Allocation) taskExitedSuccessfully(name string) bool {
	state := a.Task(name)
	return state != nil && state.ExitedSuccessfully()
}
