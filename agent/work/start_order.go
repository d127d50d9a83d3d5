package work

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// What an allocation must wait for. The invariant of a node is: an instance begins only when nothing is left here of any
// earlier one that is on its way out and that it could disturb. Two databases on one directory are worse than none.
//
// It does not follow the links from a replacement to what it replaces: of a line of three the one in the middle may never
// have begun here, may have run elsewhere, or may be forgotten by the servers, while the first still ends. What counts is
// what this node has on record, and that goes only when nothing is left of the tasks. The order of assign does the rest:
// whatever goes is known to go before anything new is looked at.

// mustWaitForPredecessor reports whether the allocation must wait for another one here.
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

// hasPendingTask reports whether a task of the allocation is not there and may begin.
func (r allocRecord) hasPendingTask() bool {
	for i, t := range r.Tasks {
		if t.Stage == stageIdle && t.State != cluster.TaskDead && r.spec(i).Hook() != cluster.HookPoststop {
			return true
		}
	}
	return false
}

// isStopping reports whether the allocation is on its way out: it will not begin anything any more but what cleans up. Servers that were re-formed
// from an older copy may want one again whose tasks were asked to end for good: these end all the same.
func (r allocRecord) isStopping() bool {
	if r.Alloc.Terminal() || r.Orphan || r.Fenced || r.hasFailed() {
		return true
	}
	for i, t := range r.Tasks {
		if t.State != cluster.TaskDead && t.Shutdown.Why <= reasonRestart && r.spec(i).Hook() != cluster.HookPoststop {
			return false
		}
	}
	return true
}

// sortForApply are the allocations in the order in which a node takes them: what goes, then what else is here, and what is new last.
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
		return compareAge(a, b) // so that none is here before one whose turn is earlier, see holder
	})
}

// mustWaitFor reports whether an allocation must not begin before another one that goes has ended: it is the same instance of the same
// group, and does not run beside the other anyway, the other's group is gone from the job (it may have got another name), or both have a port, a core or a device of the machine. Other instances
// of a group live side by side anyway.
func mustWaitFor(a, before *cluster.Allocation) bool {
	if a.ID == before.ID {
		return false
	}
	if a.Job.Key() == before.Job.Key() &&
		(a.TaskGroup == before.TaskGroup && a.Index == before.Index && !a.Role.Beside() || a.Job.Group(before.TaskGroup) == nil) {
		return true
	}
	if held := before.Units(); len(held) > 0 && slices.ContainsFunc(a.Units(), held.Has) {
		return true
	}
	return slices.ContainsFunc(a.Ports, func(p cluster.AllocatedPort) bool {
		return slices.ContainsFunc(before.Ports, func(q cluster.AllocatedPort) bool { return p.Value == q.Value })
	})
}
