package work

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// This file orders the start of allocations. The invariant is that an allocation starts only when
// no conflicting allocation that is stopping has anything left on this node. Two databases on one
// directory are worse than none.
//
// The check does not follow PreviousAllocation links. In a chain of three, the middle one may never
// have started here, may have run elsewhere, or may have been garbage collected while the first is
// still stopping. It uses the node's own records, which are removed only after all tasks are gone.
// applyAssignments also applies all stops before any new allocation.

// mustWaitForPredecessor reports whether a conflicting allocation on this node is still stopping.
func (n *Node) mustWaitForPredecessor(a *cluster.Allocation) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.runners {
		if other := r.record(); other.isStopping() && !other.isDone() && mustWaitFor(a, other.Alloc) {
			return true
		}
	}
	return false
}

// awaitsPreempted reports whether an allocation whose resources a takes over is still stopping.
func (n *Node) awaitsPreempted(a *cluster.Allocation) bool {
	p := a.Details().Preemption
	return p != nil && slices.ContainsFunc(slices.Concat(p.Victims, p.Awaited), func(id cluster.ID) bool {
		r := n.runner(id)
		return r != nil && !r.record().isDone()
	})
}

// hasPendingTask reports whether a task other than a poststop task is waiting to start.
func (r allocRecord) hasPendingTask() bool {
	for i, t := range r.Tasks {
		if t.Stage == stageIdle && t.State != cluster.TaskDead && r.spec(i).Hook() != cluster.HookPoststop {
			return true
		}
	}
	return false
}

// isStopping reports whether the allocation will start nothing more except poststop tasks. Servers
// restored from an older copy may want it running again, but tasks that were already told to stop
// still do.
func (r allocRecord) isStopping() bool {
	if r.Alloc.Terminal() || r.Orphan || r.Fenced || r.Forced != nil || r.failureStopsTasks() {
		return true
	}
	for i, t := range r.Tasks {
		if t.State != cluster.TaskDead && t.Shutdown.Why <= reasonRestart && r.spec(i).Hook() != cluster.HookPoststop {
			return false
		}
	}
	return true
}

// sortForApply orders allocations as the node applies them: stopping ones, other known ones, then
// new ones.
func sortForApply(all []*cluster.Allocation, here func(cluster.ID) bool) []*cluster.Allocation {
	rank := func(a *cluster.Allocation) int {
		switch {
		case !here(a.ID):
			return 2
		case a.Terminal():
			return 0
		}
		return 1
	}
	return slices.SortedStableFunc(slices.Values(all), func(a, b *cluster.Allocation) int {
		if order := rank(a) - rank(b); order != 0 || here(a.ID) {
			return order
		}
		return compareAge(a, b) // oldest first; see volumeBlocker
	})
}

// mustWaitFor reports whether a must not start until the stopping allocation before has finished.
// That is the case if it has the same group and index and is not meant to run alongside, if the
// other's group is no longer in the job (it may have been renamed), if it preempted the other, or if
// they share a port, core or device.
func mustWaitFor(a, before *cluster.Allocation) bool {
	if a.ID == before.ID {
		return false
	}
	if a.Job.Key() == before.Job.Key() &&
		(a.TaskGroup == before.TaskGroup && a.Index == before.Index && !a.Role.Beside() || a.Job.Group(before.TaskGroup) == nil) {
		return true
	}
	if a.Details().Preemption.Includes(before.ID) {
		return true
	}
	if held := before.Units(); len(held) > 0 && slices.ContainsFunc(a.Units(), held.Has) {
		return true
	}
	return slices.ContainsFunc(a.Ports, func(p cluster.AllocatedPort) bool {
		return slices.ContainsFunc(before.Ports, func(q cluster.AllocatedPort) bool { return p.Value == q.Value })
	})
}
