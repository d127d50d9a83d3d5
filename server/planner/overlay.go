package planner

import (
	"iter"
	"slices"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// planOverlay is what plans on their way into the state will take of the nodes: it keeps plans made at the same time from
// giving the same room away twice. The state does not check that; only the leader does, against its newest snapshot and
// the overlay. Losing it does no harm but more plans to make again.
//
// A plan is on its way as long as its evaluation is there as it was planned (the same ModifyIndex). So nothing is
// counted twice, or not at all, between commit and settling. If the state drops a plan, the room that it had reserved
// is worth another try of what is blocked.
type planOverlay struct {
	mu         sync.Mutex                   // guards what follows
	plans      map[cluster.ID]*cluster.Plan // by evaluation, admitted and not yet settled
	freedIndex uint64                       // the last index at which it showed that a plan does not take all it was to take
}

func (o *planOverlay) reset() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.plans, o.freedIndex = map[cluster.ID]*cluster.Plan{}, 0
}

// capacityIndexes is the index after which the snapshot may have more room than before: for everything (nodes, and their volumes) and for what some
// node was too full for (all).
func (o *planOverlay) capacityIndexes(snapshot *state.Snapshot) (nodes, all uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	nodes = max(snapshot.TableIndex(state.Nodes), snapshot.TableIndex(state.Volumes))
	return nodes, max(nodes, snapshot.TableIndex(state.Room), o.freedIndex)
}

// nodes are all nodes, ascending by ID, as a plan of the job sees them: with what is taken of them in the snapshot and by plans under way.
// A plan that the snapshot already has is not counted twice.
func (o *planOverlay) nodes(snapshot *state.Snapshot, job cluster.JobKey) []scheduler.Node {
	var nodes []scheduler.Node
	for node, used := range snapshot.Usages() {
		nodes = append(nodes, scheduler.Node{Node: node, Used: used.Capacity, Ports: used.Ports, Elsewhere: used.Elsewhere, Units: used.Units, Emptied: hasOnlySystemAllocs(snapshot, node)})
	}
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
		for i := range plan.Places {
			place := &plan.Places[i]
			if at, found := findNode(nodes, place.NodeID); found {
				nodes[at] = nodes[at].With(withoutSharedCapacity(snapshot, place))
			}
		}
	}
	return nodes
}

// findNode is where the node of that ID is.
func findNode(nodes []scheduler.Node, id cluster.ID) (at int, found bool) {
	return slices.BinarySearchFunc(nodes, id, func(n scheduler.Node, id cluster.ID) int { return n.ID.Compare(id) })
}

// standbyPairs are, of the job and of all rollouts under way, the instances that wait on their node for the end of the one that they replace, after
// that one.
func standbyPairs(snapshot *state.Snapshot, job cluster.JobKey) iter.Seq2[*cluster.Allocation, *cluster.Allocation] {
	jobs := []cluster.JobKey{job}
	for d := range snapshot.ActiveDeployments() {
		if key := (cluster.JobKey{Namespace: d.Namespace, ID: d.JobID}); key != job && d.JobVersion > 0 { // the first version replaces nothing
			jobs = append(jobs, key)
		}
	}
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

// withoutSharedCapacity is the placement with what it needs beside the instance that it waits for, if that is on the same node.
func withoutSharedCapacity(snapshot *state.Snapshot, p *cluster.Placement) *cluster.Placement {
	old := snapshot.Alloc(p.Previous)
	if p.Role.Beside() || old == nil || old.NodeID != p.NodeID || !old.Occupies() {
		return p
	}
	next := *p
	next.Needs = p.Needs.Minus(p.Needs.Common(old.Group().Resources()))
	return &next
}

// admit checks that the plan's placements fit on top of the snapshot and the plans under way, and if so counts
// them in until settle. What the plan stops on a node makes room there: the node starts the new one after the old.
func (o *planOverlay) admit(snapshot *state.Snapshot, plan *cluster.Plan) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	touched := map[cluster.ID]scheduler.Node{}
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
	for i := range plan.Places { // what stands by uses no room before what it replaces has left its own, or what that waited for
		before := snapshot.Alloc(plan.Places[i].Previous)
		if plan.Places[i].Role.Beside() { // both run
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
	for i := range plan.Places {
		node, ok := touched[plan.Places[i].NodeID]
		if !ok || node.Lacks(&plan.Places[i]) != "" {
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

// isInFlight reports whether the snapshot does not have the plan yet: its evaluation is there as it was planned.
func isInFlight(snapshot *state.Snapshot, plan *cluster.Plan) bool {
	eval := snapshot.Eval(plan.Eval.ID)
	return eval != nil && eval.ModifyIndex == plan.Eval.ModifyIndex
}

// schedulerNode is a node as the scheduler sees it.
func schedulerNode(snapshot *state.Snapshot, node *cluster.Node) scheduler.Node {
	used := snapshot.Usage(node.ID)
	return scheduler.Node{Node: node, Used: used.Capacity, Ports: used.Ports, Elsewhere: used.Elsewhere, Units: used.Units}
}

// release forgets a plan that is in the state or, at that index, turned out to be void in whole or in part.
func (o *planOverlay) release(eval cluster.ID, index uint64, dropped bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.plans, eval)
	if dropped {
		o.freedIndex = max(o.freedIndex, index)
	}
}
