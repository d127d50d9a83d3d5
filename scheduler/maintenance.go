// This file adapts a drain to a node's maintenance, and returns allocations afterwards.
//
// Maintenance is a drain without a deadline, of a node that is expected back:
//
//   - An allocation that fits nowhere else keeps running. It does not wait for capacity, and
//     preempts nothing.
//   - An allocation that would leave data behind does not move, not even for an update. While the
//     node is awaited, it keeps its slot, even if it ends or the node is down.
//   - Afterwards, a rebalance that names the node moves the displaced allocations back.

package scheduler

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// staysForMaintenance reports whether the allocation has data on a node in maintenance, which a
// replacement would lack. Volumes need no such rule, because they make other nodes infeasible.
func (p *planner) staysForMaintenance(a *cluster.Allocation) bool {
	i := p.node(a.NodeID)
	return i >= 0 && p.nodes[i].InMaintenance && (p.hasAnonymousData(a) || a.Group().LeavesDataBehind())
}

// awaitsMaintenance reports whether the allocation is not replaced while its node is down.
func (p *planner) awaitsMaintenance(a *cluster.Allocation) bool {
	return p.staysForMaintenance(a) && p.nodes[p.node(a.NodeID)].Awaited
}

// holdsSlot reports whether the slot's allocation has ended, and its replacement waits for the node
// with its data to accept allocations again.
func (p *planner) holdsSlot(s *slot) bool {
	a := cmp.Or(s.alloc, s.former)
	return a != nil && !p.live(a) && p.in.Job.Type == cluster.JobTypeService && p.awaitsMaintenance(a) && !p.nodes[p.node(a.NodeID)].Ready()
}

// Return returns a rebalance evaluation if that would move one of in.Displaced back to the node, or
// finish a move that the drain has started. It returns nil otherwise, or if an evaluation is pending.
// The input is as for Drain.
func Return(in Input, node cluster.ID) *cluster.Evaluation {
	if in.Job == nil || in.Job.Stop || in.Job.Type != cluster.JobTypeService || hasPendingRebalance(in) || hasPendingEval(in) {
		return nil
	}
	in.Eval = in.pendingEval(cluster.TriggerRebalance)
	in.Eval.NodeID, in.Eval.NodeModifyIndex = node, in.SnapshotIndex
	plan := Schedule(in)
	if len(plan.Places)+len(plan.Stops) == 0 && !slices.ContainsFunc(plan.Evals, func(e cluster.Evaluation) bool { return e.NodeID == node }) {
		return nil
	}
	return in.Eval
}

// placeReturns moves the group's displaced allocations back, as many as its migrate block allows.
// Unhealthy ones always move, because they serve no traffic.
func (p *planner) placeReturns(w *groupState) {
	home, indexes := p.node(p.in.Eval.NodeID), p.in.Displaced[w.group.Name]
	if home < 0 {
		return
	}
	missing, budget := len(indexes), p.migrationBudget(w)
	tried := map[cluster.ID]bool{} // those whose replacement was unhealthy on the node
	for _, a := range p.in.Allocs {
		switch {
		case a.TaskGroup != w.group.Name || a.NodeID != p.in.Eval.NodeID:
		case p.live(a):
			missing--
		case a.Health == cluster.HealthUnhealthy:
			tried[a.Details().PreviousAllocation] = true
		}
	}
	var requests []placementRequest
	for i := range w.slots {
		s := &w.slots[i]
		a := s.alloc
		switch {
		case len(requests) >= missing, !slices.Contains(indexes, s.index), a == nil, s.surge != nil, s.outgoing != nil:
			continue
		case a.NodeID == p.in.Eval.NodeID, !p.live(a), p.unknown(a), !p.current(a), p.drainingNode(a) != nil, tried[a.ID]:
			continue
		case healthy(a) && budget > 0:
			budget--
		case a.Health != cluster.HealthUnhealthy:
			continue
		}
		requests = append(requests, placementRequest{index: s.index, node: home, job: p.in.Job, previous: a,
			reason: "it returns to node " + p.nodes[home].Name + " after maintenance", reschedules: a.Details().Reschedules})
	}
	p.place(w, requests)
}
