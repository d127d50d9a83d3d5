package scheduler

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// This file implements ordered groups, which work like a StatefulSet with the OrderedReady policy.
//
// A deployment gives an index its first allocation only when all lower indexes are healthy. It
// replaces one allocation at a time, from the highest index down. A scale-down stops the highest
// index, and waits for it to exit before it stops the next.
//
// The replacement of a lost, failed or stopped allocation does not wait for other indexes, because
// they may need it to become healthy, as the members of a quorum do. Its node delays the start until
// the previous allocation with that index has exited.
//
// No extra state is stored. A dry run ignores the waits, so that it shows whether everything fits.

// ordered reports whether the group's allocations wait for each other in this plan.
func (p *planner) ordered(w *groupState) bool { return w.group.Ordered && !p.dryRun }

// advanceOrder counts a slot that has just been decided, if it and all lower ones are ready.
func (p *planner) advanceOrder(w *groupState, s *slot) {
	a := s.alloc
	if !p.ordered(w) || int(s.index) != w.firstUnready || a == nil || !a.UnblocksNextIndex() || p.stopped[a.ID] || p.unknown(a) {
		return
	}
	if !p.current(a) && (!p.live(a) || p.rollout.isActive(w.group.Name) && p.updatable(a)) {
		return // this plan replaces it, or resets its health
	}
	w.firstUnready++
}

// awaitsLowerIndex reports whether an empty slot must stay empty because of the order.
func (p *planner) awaitsLowerIndex(w *groupState, s *slot) bool {
	if !p.ordered(w) || w.phase == phaseNone || int(s.index) <= w.firstUnready {
		return false
	}
	switch a := s.former; {
	case a == nil, a.Transition().ScaleDown, a.Job.CreateIndex != p.in.Job.CreateIndex:
		return true
	case p.stopped[a.ID], a.ClientStatus == cluster.ClientLost:
		return false
	default: // it was stopped before this version, as by a stop of the job
		return a.DesiredStatus == cluster.DesiredStop && a.AllocModifyIndex < p.versionIndex()
	}
}

// scaleDownInOrder stops the allocations beyond the group's count whose turn it is. Those on
// unreachable nodes do not wait, and are not waited for.
func (p *planner) scaleDownInOrder(w *groupState) {
	highest := int32(-1)
	for _, a := range w.excess {
		if p.reachable(a) {
			highest = max(highest, a.Index)
		}
	}
	w.scalingDown = highest >= 0
	for _, a := range w.excess {
		if p.live(a) && (a.Index == highest || !p.reachable(a) || p.pastDrainDeadline(a)) {
			w.stopped = w.stopped || !p.current(a)
			p.stopExcess(w, a)
		}
	}
}

// sortStepsInOrder puts the highest index first.
func sortStepsInOrder(steps []placementRequest) {
	slices.SortStableFunc(steps, func(a, b placementRequest) int { return int(b.index - a.index) })
}

// holdsUpdate reports whether the next update step of an ordered group must wait: for a scale-down, or
// because it would stop a ready allocation while the node of another is unreachable.
func (p *planner) holdsUpdate(w *groupState) bool {
	if !p.ordered(w) || len(w.steps) == 0 {
		return false
	}
	isUnknown := func(s slot) bool { return s.alloc != nil && p.unknown(s.alloc) }
	next := w.steps[0]
	return w.scalingDown || next.reason != "" && next.previous.UnblocksNextIndex() && slices.ContainsFunc(w.slots, isUnknown)
}

// awaitsScaleDown reports whether an ordered group still has allocations to stop.
func awaitsScaleDown(g *cluster.TaskGroup, allocs []*cluster.Allocation) bool {
	return g.Ordered && slices.ContainsFunc(allocs, func(a *cluster.Allocation) bool {
		return a.TaskGroup == g.Name && int(a.Index) >= g.Count && !a.Terminal()
	})
}
