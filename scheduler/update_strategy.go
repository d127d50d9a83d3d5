// This file implements the update strategies stateful and recreate.
//
// With stateful, the scheduler decides each step. With recreate, it only replaces all allocations at once,
// and each node delays the start until those that Outdated lists have exited.

package scheduler

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// isReady reports whether the allocation serves now, by its node's last report. It accepts nil.
func (p *planner) isReady(a *cluster.Allocation) bool {
	return a != nil && p.live(a) && p.reachable(a) && !p.unknown(a) && a.TasksReady()
}

// sortUnreadyFirst moves the steps that cost no availability to the front.
func (p *planner) sortUnreadyFirst(steps []placementRequest) {
	rank := func(step placementRequest) int {
		if p.isReady(step.previous) {
			return 1
		}
		return 0
	}
	slices.SortStableFunc(steps, func(a, b placementRequest) int { return rank(a) - rank(b) })
}

// costsAvailability reports whether old is a ready member of a stateful group that must keep running, because
// another member is missing or not ready.
func (p *planner) costsAvailability(w *groupState, old *cluster.Allocation) bool {
	if !w.group.IsStateful() || p.dryRun || !p.isReady(old) {
		return false
	}
	return slices.ContainsFunc(w.slots, func(s slot) bool {
		a := cmp.Or(s.outgoing, s.alloc)
		return !p.isReady(a) && (a == nil || !p.done(a))
	})
}

// awaitsReplacement reports whether the slot runs an old version, and has no replacement yet.
func (p *planner) awaitsReplacement(s slot) bool {
	a := s.alloc
	return s.outgoing == nil && a != nil && p.live(a) && !p.current(a) && !p.unknown(a) && !p.updatable(a)
}

// yieldsToUnready reports whether the prepared replacement of old must make way for that of a member that is
// not ready. They would otherwise wait for each other.
func (p *planner) yieldsToUnready(w *groupState, old *cluster.Allocation) bool {
	return p.costsAvailability(w, old) && slices.ContainsFunc(w.slots, func(s slot) bool {
		return p.awaitsReplacement(s) && p.reachable(s.alloc) && !p.isReady(s.alloc)
	})
}

// allPrestagedAreReady is false while a group with the strategy recreate prepares a replacement, or has no node
// for one. No new allocation can start before that one does, so stopping an old one would only lengthen the downtime.
func (p *planner) allPrestagedAreReady(w *groupState) bool {
	return !w.group.Recreates() || !slices.ContainsFunc(w.slots, func(s slot) bool {
		return p.awaitsReplacement(s) || p.failedReplacement(s.alloc) != nil || s.outgoing != nil && p.live(s.outgoing) && !s.alloc.Ready()
	})
}

// Outdated returns the allocations that must exit before a starts, if its group has the strategy recreate:
// those of earlier versions that cannot be updated in place. allocs are the job's.
func Outdated(a *cluster.Allocation, allocs []*cluster.Allocation) []*cluster.Allocation {
	if g := a.Group(); g == nil || !g.Recreates() {
		return nil
	}
	replaced := map[*cluster.Job]bool{}
	return slices.DeleteFunc(slices.Clone(allocs), func(other *cluster.Allocation) bool {
		if other.TaskGroup != a.TaskGroup || other.ClientStatus.Terminal() || other.Job.JobModifyIndex >= a.Job.JobModifyIndex {
			return true
		}
		if _, known := replaced[other.Job]; !known {
			replaced[other.Job] = destructive(other.Job, a.Job, a.TaskGroup)
		}
		return !replaced[other.Job]
	})
}
