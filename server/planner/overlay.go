// This file reserves node capacity for plans that are being committed, to prevent overcommitment.

package planner

import (
	"iter"
	"slices"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// planOverlay tracks the capacity that in-flight plans will use, so that concurrent plans do not
// assign the same capacity twice. The state store does not check capacity; only the leader does,
// against its newest snapshot and the overlay. Losing the overlay only causes more replanning.
//
// A plan is in flight while its evaluation still has the ModifyIndex that it was planned with.
// Capacity is therefore counted exactly once between commit and release. If the state drops a plan,
// its reserved capacity triggers a retry of blocked evaluations.
type planOverlay struct {
	mu    sync.Mutex                   // guards the fields below
	plans map[cluster.ID]*cluster.Plan // admitted and not yet released, by evaluation
	// freedIndex is the last index at which a plan used less capacity than it had reserved.
	freedIndex uint64
}

func (o *planOverlay) reset() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.plans, o.freedIndex = map[cluster.ID]*cluster.Plan{}, 0
}

// capacityIndexes returns the last indexes at which capacity may have appeared. nodes covers
// changes of nodes, volumes and the scheduler configuration, which matter to every blocked
// evaluation. all also covers freed capacity, which matters only if some node was too full.
func (o *planOverlay) capacityIndexes(snapshot *state.Snapshot) (nodes, all uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	nodes = max(snapshot.TableIndex(state.Nodes), snapshot.TableIndex(state.Volumes), snapshot.SchedulerConfigIndex())
	return nodes, max(nodes, snapshot.TableIndex(state.Room), o.freedIndex)
}

// nodes returns all nodes, ascending by ID, with the usage that a plan for the job must assume:
// that in the snapshot plus that of in-flight plans. A plan that is already in the snapshot is not
// counted twice.
func (o *planOverlay) nodes(snapshot *state.Snapshot, job cluster.JobKey) []scheduler.Node {
	nodes := make([]scheduler.Node, 0, snapshot.MaxNodes())
	for node, used := range snapshot.Usages() {
		nodes = append(nodes, scheduler.Node{Node: node, Used: used.Capacity, Ports: used.Ports, Elsewhere: used.Elsewhere, Units: used.Units, Emptied: hasOnlySystemAllocs(snapshot, node)})
	}
	markMaintenance(snapshot, nodes)
	for old, next := range standbyPairs(snapshot, job) {
		if at, found := findNode(nodes, old.NodeID); found {
			nodes[at].Used = nodes[at].Used.Minus(next.Shared(old))
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, plan := range o.plans {
		if !isInFlight(snapshot, plan) {
			continue
		}
		addPlacements(nodes, snapshot, plan)
	}
	return nodes
}

// addPlacements adds the usage of a plan that the snapshot does not contain to the nodes.
func addPlacements(nodes []scheduler.Node, snapshot *state.Snapshot, plan *cluster.Plan) {
	for i := range plan.Places {
		place := &plan.Places[i]
		if at, found := findNode(nodes, place.NodeID); found {
			nodes[at] = nodes[at].With(withoutSharedCapacity(snapshot, place))
		}
	}
}

// findNode returns the index of the node with the ID.
func findNode(nodes []scheduler.Node, id cluster.ID) (at int, found bool) {
	return slices.BinarySearchFunc(nodes, id, func(n scheduler.Node, id cluster.ID) int { return n.ID.Compare(id) })
}

// standbyPairs iterates over pairs of an allocation and its replacement that waits on the same node
// for it to stop. It covers the job and all active deployments.
func standbyPairs(snapshot *state.Snapshot, job cluster.JobKey) iter.Seq2[*cluster.Allocation, *cluster.Allocation] {
	jobs := []cluster.JobKey{job}
	for d := range snapshot.ActiveDeployments() {
		if key := (cluster.JobKey{Namespace: d.Namespace, ID: d.JobID}); key != job && d.JobVersion > 0 { // the first version replaces nothing
			jobs = append(jobs, key)
		}
	}
	return standbyPairsOf(snapshot, jobs...)
}

// standbyPairsOf is like standbyPairs for only the given jobs.
func standbyPairsOf(snapshot *state.Snapshot, jobs ...cluster.JobKey) iter.Seq2[*cluster.Allocation, *cluster.Allocation] {
	return func(yield func(old, next *cluster.Allocation) bool) {
		for _, key := range jobs {
			for next := range snapshot.AllocsByJob(key.Namespace, key.ID) {
				if next.ClientStatus != cluster.ClientPending {
					continue
				}
				old := snapshot.Alloc(next.Details().PreviousAllocation)
				if old != nil && old.NodeID == next.NodeID && old.Occupies() && !yield(old, next) {
					return
				}
			}
		}
	}
}

// withoutSharedCapacity returns the placement with its needs reduced by the capacity that it shares
// with the allocation that it waits for, if that is on the same node.
func withoutSharedCapacity(snapshot *state.Snapshot, p *cluster.Placement) *cluster.Placement {
	old := snapshot.Alloc(p.Previous)
	if p.Role.Beside() || old == nil || old.NodeID != p.NodeID || !old.Occupies() {
		return p
	}
	next := *p
	next.Needs = p.Needs.Minus(p.Needs.Common(old.Group().Resources()))
	return &next
}

// admit reports whether the plan's placements fit on top of the snapshot and the in-flight plans.
// If so, it reserves their capacity until release. The plan's stops free capacity, because a node
// starts a new allocation after the old one has stopped.
func (o *planOverlay) admit(snapshot *state.Snapshot, plan *cluster.Plan) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	touched := make(map[cluster.ID]scheduler.Node, min(len(plan.Places), snapshot.MaxNodes()))
	for i := range plan.Places {
		if node := snapshot.Node(plan.Places[i].NodeID); node != nil {
			touched[node.ID] = schedulerNode(snapshot, node)
		}
	}
	for _, other := range o.plans {
		if !isInFlight(snapshot, other) {
			continue
		}
		for i := range other.Places {
			if node, ok := touched[other.Places[i].NodeID]; ok {
				touched[node.ID] = node.With(withoutSharedCapacity(snapshot, &other.Places[i]))
			}
		}
	}
	gone := map[cluster.ID]bool{}
	for _, stop := range plan.Stops {
		gone[stop.ID] = true
	}
	for i := range plan.Places { // a standby allocation uses no capacity until its predecessors on the node have released theirs
		before := snapshot.Alloc(plan.Places[i].Previous)
		if plan.Places[i].Role.Beside() { // both run at once
			continue
		}
		for before != nil && before.NodeID == plan.Places[i].NodeID && before.Occupies() {
			gone[before.ID] = true
			before = snapshot.Alloc(before.Details().PreviousAllocation)
		}
	}
	for id := range gone {
		if alloc := snapshot.Alloc(id); alloc != nil {
			if node, ok := touched[alloc.NodeID]; ok {
				touched[node.ID] = node.Minus(alloc)
			}
		}
	}
	for old, next := range standbyPairs(snapshot, cluster.JobKey{Namespace: plan.Namespace, ID: plan.JobID}) {
		if node, ok := touched[old.NodeID]; ok && !gone[old.ID] && !gone[next.ID] {
			node.Used = node.Used.Minus(next.Shared(old))
			touched[node.ID] = node
		}
	}
	var inFlight map[cluster.ID][]*cluster.Placement // read only for a plan that preempts
	for i := range plan.Places {
		node, ok := touched[plan.Places[i].NodeID]
		atStart := node
		if ok && plan.Places[i].Preemption != nil {
			if inFlight == nil {
				inFlight = o.placementsByNodeLocked(snapshot)
			}
			atStart = vacated(snapshot, node, &plan.Places[i], gone, inFlight[node.ID])
		}
		if !ok || atStart.Lacks(&plan.Places[i]) != "" {
			return false
		}
		touched[node.ID] = node.With(&plan.Places[i])
	}
	if job := snapshot.Job(plan.Namespace, plan.JobID); job != nil {
		for i := range plan.Places {
			if o.hasVolumeConflict(snapshot, job, &plan.Places[i]) {
				return false
			}
		}
	}
	o.plans[plan.Eval.ID] = plan
	return true
}

// isInFlight reports whether the snapshot does not contain the plan yet, that is, its evaluation is
// unchanged.
func isInFlight(snapshot *state.Snapshot, plan *cluster.Plan) bool {
	eval := snapshot.Eval(plan.Eval.ID)
	return eval != nil && eval.ModifyIndex == plan.Eval.ModifyIndex
}

// schedulerNode returns a node with its usage, as the scheduler needs it.
func schedulerNode(snapshot *state.Snapshot, node *cluster.Node) scheduler.Node {
	used := snapshot.Usage(node.ID)
	return scheduler.Node{Node: node, Used: used.Capacity, Ports: used.Ports, Elsewhere: used.Elsewhere, Units: used.Units}
}

// release removes a plan that was committed at the index. dropped is set if the state dropped all
// or part of it.
func (o *planOverlay) release(eval cluster.ID, index uint64, dropped bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.plans, eval)
	if dropped {
		o.freedIndex = max(o.freedIndex, index)
	}
}
