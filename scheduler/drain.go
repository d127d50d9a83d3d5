package scheduler

import (
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// This file migrates allocations off draining nodes.
//
// Each group migrates separately. A service's allocation is replaced elsewhere first, and no
// further one moves while migrate.max_parallel allocations of the group are not healthy. An
// unhealthy replacement therefore stalls the drain until its deadline, instead of taking the
// service down. With max_parallel = 0, nothing moves before the deadline.
//
// An allocation that cannot be placed elsewhere stays. Batch allocations may finish in place, and
// system allocations stop last. At the deadline, all are stopped and then replaced where there is
// capacity.
//
// An active deployment first replaces the allocations that have to leave. Those that it has not
// reached migrate with their old version.
//
// Only the node records the drain; allocations are not marked. Any plan for a job moves what it
// can, canceling a drain leaves nothing to undo, and a new leader continues from the state alone.

// Drain returns an evaluation for the job if scheduling it now would stop an allocation on a
// draining node, place a replacement for one, or report a placement failure for the first time. It
// returns nil otherwise, or if an evaluation is pending. The input is as for Watch, with the job's
// newest deployment, if any.
func Drain(in Input) *cluster.Evaluation {
	if in.Job == nil || in.Job.Stop || hasPendingEval(in) || !mayMove(in) {
		return nil
	}
	eval := in.pendingEval(cluster.TriggerNodeDrain)
	in.Eval = eval
	plan := Schedule(in)
	for _, a := range in.Allocs {
		if n := in.node(a.NodeID); n == nil || n.DrainStrategy == nil {
			continue
		}
		if slices.ContainsFunc(plan.Stops, func(s Stop) bool { return s.ID == a.ID }) ||
			slices.ContainsFunc(plan.Places, func(next Placement) bool { return next.Previous == a.ID }) {
			eval.NodeID = a.NodeID
			return eval
		}
	}
	if newlyBlocked(in, &plan) {
		return eval
	}
	return nil
}

// pendingEval returns a new evaluation of the job, without its times.
func (in *Input) pendingEval(trigger string) *cluster.Evaluation {
	return &cluster.Evaluation{
		ID:             cluster.IDFrom(in.Seed, 0),
		Namespace:      in.Job.Namespace,
		Priority:       in.Job.Priority,
		Type:           in.Job.Type,
		TriggeredBy:    trigger,
		JobID:          in.Job.ID,
		JobModifyIndex: in.Job.JobModifyIndex,
		Status:         cluster.EvalPending,
	}
}

// SimulateDrain changes the input as if the node were draining and past its deadline.
func (in *Input) SimulateDrain(id cluster.ID) {
	in.Nodes = slices.Clone(in.Nodes)
	if n := in.node(id); n != nil {
		node := *n.Node
		node.SchedulingEligibility = cluster.NodeIneligible
		node.DrainStrategy = &cluster.DrainStrategy{DrainSpec: cluster.DrainSpec{Deadline: -1}}
		n.Node = &node
	}
}

// mayMove is a cheap check of whether any allocation might have to leave its node now. Only then
// does Drain compute a plan.
func mayMove(in Input) bool {
	leaving, present := map[string]bool{}, map[string]int{} // present: allocations that are healthy or still have to move
	for _, a := range in.Allocs {
		if a.Terminal() {
			if !a.ServerTerminal() && a.Group().MayComplete() { // see staysDown
				present[a.TaskGroup]++
			}
			continue
		}
		n := in.node(a.NodeID)
		switch {
		case n == nil || n.DrainStrategy == nil:
			if healthy(a) {
				present[a.TaskGroup]++
			}
			continue
		case in.Job.Type == cluster.JobTypeSystem && n.DrainStrategy.IgnoreSystemJobs:
			continue
		case n.DrainStrategy.Forced(in.Now), in.Job.Type == cluster.JobTypeSystem && n.Emptied:
			return true
		case in.Job.Type == cluster.JobTypeService:
			leaving[a.TaskGroup] = true
			present[a.TaskGroup]++
		}
	}
	for name := range leaving {
		if g := in.Job.Group(name); g != nil && migrateStrategy(g).MaxParallel > max(0, g.Count-present[name]) {
			return true
		}
	}
	return false
}

// migrateStrategy returns the group's migrate block, or the default.
func migrateStrategy(g *cluster.TaskGroup) *cluster.MigrateStrategy {
	if g.Migrate != nil {
		return g.Migrate
	}
	return cluster.DefaultGroup(&cluster.Job{Type: cluster.JobTypeService}).Migrate
}

// healthy reports whether the allocation is running and marked healthy. A pod must also be ready now.
func healthy(a *cluster.Allocation) bool {
	if g := a.Group(); g != nil && g.Pod && !a.TasksReady() {
		return false
	}
	return a.ClientStatus == cluster.ClientRunning && a.Health == cluster.HealthHealthy
}

// node returns the node with that ID, or nil.
func (in *Input) node(id cluster.ID) *Node {
	i, found := slices.BinarySearchFunc(in.Nodes, id, func(n Node, id cluster.ID) int { return n.ID.Compare(id) })
	if !found {
		return nil
	}
	return &in.Nodes[i]
}

// drainingNode returns the allocation's node if it is draining, and otherwise nil.
func (p *planner) drainingNode(a *cluster.Allocation) *Node {
	if i := p.node(a.NodeID); i >= 0 && p.nodes[i].DrainStrategy != nil {
		return &p.nodes[i]
	}
	return nil
}

// drainReason returns the description for an allocation that a drain stops.
func drainReason(n *Node) string { return fmt.Sprintf("node %s is being drained", n.Name) }

// drainStopsSystemAlloc reports whether the allocation belongs to a system job, and its node's drain
// stops it now.
func (p *planner) drainStopsSystemAlloc(a *cluster.Allocation) bool {
	if p.in.Job.Type != cluster.JobTypeSystem {
		return false
	}
	n := p.drainingNode(a)
	return n != nil && !n.DrainStrategy.IgnoreSystemJobs && (n.Emptied || n.DrainStrategy.Forced(p.in.Now))
}

// decideDrain handles a live allocation on a draining node, and reports whether its slot is
// decided. An allocation that a deployment will replace anyway is left to the deployment.
func (p *planner) decideDrain(w *groupState, s *slot) bool {
	a := s.alloc
	n := p.drainingNode(a)
	if n == nil {
		return false
	}
	forced := n.DrainStrategy.Forced(p.in.Now)
	switch p.in.Job.Type {
	case cluster.JobTypeSystem:
		if !p.drainStopsSystemAlloc(a) {
			return false
		}
	case cluster.JobTypeBatch, cluster.JobTypeSysBatch:
		if !forced {
			return false
		}
	}
	if forced || p.in.Job.Type == cluster.JobTypeSystem {
		p.stop(a, drainReason(n))
		s.alloc, s.former = nil, a
		if next := p.next[a.ID]; next != nil && p.stopped[next.ID] { // it was prestaged for this one, and is the slot's latest
			s.former = next
		}
		p.fill(w, s)
		return true
	}
	next := placementRequest{index: s.index, node: s.node, job: p.in.Job, previous: a, reason: drainReason(n)}
	switch {
	case p.current(a):
		next.reschedules = a.Details().Reschedules
		if w.phase == phaseFailed && !p.replaceableAfterFailure(a, w) {
			return true // the version has failed, so it is not placed again
		}
	case p.updatable(a):
	case (w.phase == phaseFailed || w.phase == phaseHeld) && a.Job.CreateIndex == p.in.Job.CreateIndex:
		next = next.withPreviousVersion()
	default:
		return p.staysForMaintenance(a) // the update would be placed on another node
	}
	if s.failedReplacement != nil {
		events, due := p.due(s.failedReplacement, reschedulePolicy(p.in.Job, w.group))
		if !due {
			return true
		}
		next.failed, next.reschedules = s.failedReplacement, events
	}
	w.leaving = append(w.leaving, next)
	return true
}

// placeDrainMoves moves the allocations that may leave their draining nodes now. Unhealthy ones come
// first, because they serve no traffic.
func (p *planner) placeDrainMoves(w *groupState) {
	slices.SortStableFunc(w.leaving, func(a, b placementRequest) int {
		return lists.CompareBool(healthy(a.previous), healthy(b.previous))
	})
	moves := slices.DeleteFunc(slices.Clone(w.leaving), func(a placementRequest) bool { return p.staysForMaintenance(a.previous) })
	if len(moves) == 0 {
		return
	}
	before := len(w.unplaced)
	p.place(w, moves[:min(len(moves), p.migrationBudget(w))])
	waiting := slices.DeleteFunc(w.unplaced[before:], func(a placementRequest) bool { return p.drainingNode(a.previous).InMaintenance })
	w.unplaced = w.unplaced[:before+len(waiting)]
}

// migrationBudget returns how many more of the group's allocations may be unavailable for a
// migration.
func (p *planner) migrationBudget(w *groupState) int {
	budget := migrateStrategy(w.group).MaxParallel
	for i := range w.slots {
		a := w.slots[i].alloc
		if a != nil && p.staysDown(w, a) {
			continue
		}
		if a == nil || !p.live(a) || p.unknown(a) || !healthy(a) && p.drainingNode(a) == nil || w.slots[i].surge != nil && !(w.slots[i].surge.Canary() && p.awaitsPromotion(w.group.Name)) {
			budget--
		}
	}
	return max(0, budget)
}

// updateUnmoved updates the allocations that have not migrated yet in place.
func (p *planner) updateUnmoved(w *groupState) {
	for i := range w.leaving {
		if a := w.leaving[i].previous; p.live(a) && !p.current(a) && p.updatable(a) {
			p.plan.Updates = append(p.plan.Updates, Update{ID: a.ID, DeploymentID: p.rollout.id(w.group.Name)})
		}
	}
}
