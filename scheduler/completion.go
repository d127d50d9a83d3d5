// This file handles service and system allocations that can complete (restart.only_on_failure).

package scheduler

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// takesSlotOnCompletion reports whether a surge allocation or promoted canary has completed, and so
// replaces the allocation beside it. It keeps its role, because terminal allocations are not updated.
func (p *planner) takesSlotOnCompletion(a *cluster.Allocation) bool {
	switch d := p.rollout.deployment; {
	case !a.RanToCompletion():
		return false
	case !a.Canary():
		return true
	case p.current(a):
		return d == nil || !d.TaskGroups[a.TaskGroup].AwaitsPromotion()
	}
	// An older version's canary was promoted if the scheduler stopped its predecessor.
	return !slices.ContainsFunc(p.in.Allocs, func(before *cluster.Allocation) bool {
		return before.ID == a.Details().PreviousAllocation && (!before.ServerTerminal() || before.ClientStatus == cluster.ClientLost)
	})
}

// sharesSlot reports whether the allocation was placed beside another one that is still desired.
func sharesSlot(allocs []*cluster.Allocation, a *cluster.Allocation) bool {
	return a.Role.Beside() && slices.ContainsFunc(allocs, func(b *cluster.Allocation) bool {
		return !b.Terminal() && b.TaskGroup == a.TaskGroup && b.Index == a.Index && (!a.Job.IsSystem() || b.NodeID == a.NodeID)
	})
}

// stoppedByNode reports whether the node stopped a service or system allocation before it could
// complete, as when its host shuts down, or any allocation because its disk failed. Like a lost one,
// it is replaced whatever the reschedule policy, because its tasks did not exit on their own.
func stoppedByNode(a *cluster.Allocation) bool {
	if a.FailedByDisk() {
		return true
	}
	return a.ClientStatus == cluster.ClientComplete && !a.ServerTerminal() && !a.Job.IsBatch() && a.Group().MayComplete() && !a.RanToCompletion()
}

// survivesNodeLoss reports whether an allocation that was running is replaced after the loss or drain
// of its node even if its deployment has failed. That applies if it would have kept running there:
// its restart policy never gives up, or leaves it to the tasks when to stop.
func survivesNodeLoss(a *cluster.Allocation) bool {
	if !a.HasStarted() || a.ClientStatus == cluster.ClientFailed && !a.FailedByDisk() ||
		a.ClientStatus == cluster.ClientComplete && !a.ServerTerminal() && !stoppedByNode(a) {
		return false
	}
	return slices.ContainsFunc(a.Group().Tasks, func(t cluster.Task) bool {
		return t.MayComplete() || t.Lifecycle == nil && t.RestartPolicy.Mode == cluster.RestartModeDelay
	})
}

// staysDown reports whether the slot's allocation has exited permanently, as its group allows. A
// drain does not wait for it, unless it is a failed replacement of that drain.
func (p *planner) staysDown(w *groupState, a *cluster.Allocation) bool {
	if p.live(a) || !w.group.MayComplete() {
		return false
	}
	if a.RanToCompletion() {
		return true
	}
	decision, _, _ := p.reschedule(a, reschedulePolicy(p.in.Job, w.group))
	return decision == rescheduleNever && !slices.ContainsFunc(p.in.Allocs, func(before *cluster.Allocation) bool {
		return before.ID == a.Details().PreviousAllocation && p.drainingNode(before) != nil
	})
}
