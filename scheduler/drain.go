package scheduler

import (
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// What runs on a node that is being drained leaves it group by group: an instance of a service is replaced elsewhere
// first, and while as many instances of its group as migrate.max_parallel are without health, no other one is. So a
// replacement that stays ill holds the drain until the deadline, and does not take the service down with it. With
// max_parallel = 0 nothing leaves before the deadline.
//
// What finds no place stays. Batch jobs may end where they are, and those of system jobs go when nothing else is left.
// When the deadline has come, all of it is stopped and then replaced where there is room.
//
// A rollout under way replaces first what has to leave. What it has not come to is moved as it is, in its old version.
//
// The drain stands at the node, and no allocation is marked: any plan of a job moves what may go. A drain that is ended
// leaves no marks to take back, and a new leader goes on from the state alone.

// Drain is an evaluation of the input's job if, for the nodes that are being drained, that would stop something there
// now, begin what takes its place, or say for the first time why it cannot; nil if not, or if one is pending anyway. The input is that of Watch, but its
// deployment is the job's newest, if any.
func Drain(in Input) *cluster.Evaluation {
	if in.Job == nil || in.Job.Stop || hasPendingEval(in) || !mayMove(in) {
		return nil
	}
	eval := &cluster.Evaluation{
		ID:             cluster.IDFrom(in.Seed, 0),
		Namespace:      in.Job.Namespace,
		Priority:       in.Job.Priority,
		Type:           in.Job.Type,
		TriggeredBy:    cluster.TriggerNodeDrain,
		JobID:          in.Job.ID,
		JobModifyIndex: in.Job.JobModifyIndex,
		Status:         cluster.EvalPending,
	}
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

// Empty has the plan be made as if the node was being drained, with its deadline come.
func (in *Input) Empty(id cluster.ID) {
	in.Nodes = slices.Clone(in.Nodes)
	if n := in.node(id); n != nil {
		node := *n.Node
		node.SchedulingEligibility = cluster.NodeIneligible
		node.DrainStrategy = &cluster.DrainStrategy{DrainSpec: cluster.DrainSpec{Deadline: -1}}
		n.Node = &node
	}
}

// mayMove is a quick look whether anything may have to leave its node now: only then a whole plan is tried.
func mayMove(in Input) bool {
	leaving, present := map[string]bool{}, map[string]int{} // present: instances that are healthy, or on their way
	for _, a := range in.Allocs {
		if a.Terminal() {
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

// migrateStrategy is how instances of the group are moved.
func migrateStrategy(g *cluster.TaskGroup) *cluster.MigrateStrategy {
	if g.Migrate != nil {
		return g.Migrate
	}
	return cluster.DefaultGroup(&cluster.Job{Type: cluster.JobTypeService}).Migrate
}

// healthy reports whether the instance runs and has been found healthy.
func healthy(a *cluster.Allocation) bool {
	return a.ClientStatus == cluster.ClientRunning && a.Health == cluster.HealthHealthy
}

// node is the node of that ID, nil if there is none.
func (in *Input) node(id cluster.ID) *Node {
	i, found := slices.BinarySearchFunc(in.Nodes, id, func(n Node, id cluster.ID) int { return n.ID.Compare(id) })
	if !found {
		return nil
	}
	return &in.Nodes[i]
}

// drainingNode is the allocation's node if that is being drained, else nil.
func (p *planner) drainingNode(a *cluster.Allocation) *Node {
	if i := p.node(a.NodeID); i >= 0 && p.nodes[i].DrainStrategy != nil {
		return &p.nodes[i]
	}
	return nil
}

// drainReason is why an allocation on a node that is being drained is stopped.
func drainReason(n *Node) string { return fmt.Sprintf("node %s is being drained", n.Name) }

// decideDrain decides about a live allocation on a node that is being drained; it reports whether nothing more is to be decided about its slot.
// One that a rollout is to replace anyway is left to that.
func (p *planner) decideDrain(w *groupState, s *slot) bool {
	a := s.alloc
	n := p.drainingNode(a)
	if n == nil {
		return false
	}
	forced := n.DrainStrategy.Forced(p.in.Now)
	switch p.in.Job.Type {
	case cluster.JobTypeSystem:
		if n.DrainStrategy.IgnoreSystemJobs || !forced && !n.Emptied {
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
		if next := p.next[a.ID]; next != nil && p.stopped[next.ID] { // it stood by for this one, and was there last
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
			return true // the version has failed: it is not placed once more
		}
	case p.updatable(a):
	case (w.phase == phaseFailed || w.phase == phaseHeld) && a.Job.CreateIndex == p.in.Job.CreateIndex:
		next = next.withPreviousVersion()
	default:
		return false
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

// drainMoves are the instances that may leave their draining nodes now. Those that are not healthy come first: they serve nobody.
func (p *planner) drainMoves(w *groupState) []placementRequest {
	slices.SortStableFunc(w.leaving, func(a, b placementRequest) int {
		switch first, second := healthy(a.previous), healthy(b.previous); {
		case first == second:
			return 0
		case second:
			return -1
		}
		return 1
	})
	if len(w.leaving) == 0 {
		return nil
	}
	return slices.Clone(w.leaving[:min(len(w.leaving), p.migrationBudget(w))])
}

// migrationBudget is how many more instances of the group may be without health for a drain.
func (p *planner) migrationBudget(w *groupState) int {
	budget := migrateStrategy(w.group).MaxParallel
	for i := range w.slots {
		a := w.slots[i].alloc
		if a == nil || !p.live(a) || p.unknown(a) || !healthy(a) && p.drainingNode(a) == nil || w.slots[i].surge != nil && !(w.slots[i].surge.Canary() && p.awaitsPromotion(w.group.Name)) {
			budget--
		}
	}
	return max(0, budget)
}

// updateUnmoved gives the newest version to what is not moved yet.
func (p *planner) updateUnmoved(w *groupState) {
	for i := range w.leaving {
		if a := w.leaving[i].previous; p.live(a) && !p.current(a) && p.updatable(a) {
			p.plan.Updates = append(p.plan.Updates, Update{ID: a.ID, DeploymentID: p.rollout.id(w.group.Name)})
		}
	}
}
