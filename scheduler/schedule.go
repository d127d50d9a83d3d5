// This file is the scheduler's entry point, which turns an evaluation into a plan.

package scheduler

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/cluster/cluster/cluster"
)

// Schedule computes the plan for one evaluation. Equal inputs give equal plans, and once a plan is
// applied, the same evaluation yields no further changes. Schedule ignores concurrent plans: the
// caller must check each placement against its node's latest usage (Node.Lacks) before committing.
func Schedule(in Input) Plan {
	p := newPlanner(in)
	defer p.close()
	p.run()
	return p.plan
}

func (p *planner) run() {
	p.handleDisconnected()
	p.cancelOutdated()
	if p.in.Job == nil || p.in.Job.Stop {
		p.stopAll()
	} else {
		p.stopRemovedGroups()
		p.reconcile()
		p.followups(p.delayed, cluster.TriggerAllocFailure, "waiting to reschedule failed allocations")
		p.continueRebalance()
	}
	p.finishDisconnected()
	p.finishDeadlines()
	p.renumber()
	p.finish()
}

// planner holds the state of scheduling one Input, for the duration of one call.
type planner struct {
	in      Input
	plan    Plan
	nodes   []Node // in.Nodes with the plan's changes; from nodeListPool, so the plan must not refer to it
	list    *[]Node
	ids     uint32 // IDs taken from the seed so far
	stopped map[cluster.ID]bool
	// the job's allocations with ports, by node; built on first use
	holders map[cluster.ID][]*cluster.Allocation
	// by allocation, those that share capacity with it; built on first use
	pairs            map[cluster.ID][]*cluster.Allocation
	next             map[cluster.ID]*cluster.Allocation // see successors
	surgeAllocs      map[cluster.ID]bool                // allocations with a surge role; built on first use
	anonymousNodes   []int                              // see nodesWithAnonymousVolumes
	freed            int                                // running allocations that have released their capacity
	queued           map[string]int
	delayed          []followup          // failed allocations to replace later
	newlyUnknown     map[cluster.ID]bool // marked unknown by this plan
	pendingLost      []followup          // unknown allocations to mark lost later
	rollout          rollout
	filters          map[filterKey]*nodeFilter
	destructiveCache map[filterKey]bool // cache of destructive
	groups           []groupState       // working state of each group
	volumes          volumeIndex
	listMovesOnly    bool      // only list rebalance moves
	dryRun           bool      // the plan is only shown
	placementScores  []float64 // of plan.Places, in a dry run

	preempting    bool                 // placements may evict allocations; see preempt.go
	evicted       map[cluster.ID]bool  // the plan's victims
	placesByNode  map[cluster.ID][]int // indexes of the first placesIndexed of plan.Places
	placesIndexed int
}

type filterKey struct {
	job   *cluster.Job
	group string
}

// nodeListPool reuses node lists. With thousands of nodes, allocating one per evaluation takes
// longer than the rest of a small plan.
var nodeListPool = sync.Pool{New: func() any { return new([]Node) }}

// newPlanner prepares to schedule the input. Call close when done with it.
func newPlanner(in Input) *planner {
	list := nodeListPool.Get().(*[]Node)
	nodes := append((*list)[:0], in.Nodes...)
	clear(nodes[len(nodes):cap(nodes)]) // do not retain removed nodes
	p := &planner{
		in:               in,
		nodes:            nodes,
		list:             list,
		stopped:          map[cluster.ID]bool{},
		newlyUnknown:     map[cluster.ID]bool{},
		queued:           map[string]int{},
		filters:          map[filterKey]*nodeFilter{},
		destructiveCache: map[filterKey]bool{},
		volumes:          newVolumeIndex(in),
	}
	p.plan = Plan{Namespace: in.Eval.Namespace, JobID: in.Eval.JobID, SnapshotIndex: in.SnapshotIndex, Eval: *in.Eval}
	p.plan.Eval.FailedTGAllocs = nil
	if in.Job != nil {
		p.plan.CreateIndex, p.plan.Version = in.Job.CreateIndex, in.Job.Version
	}
	p.carryOver()
	if d := p.in.Deployment; d != nil && ofVersion(d, in.Job) {
		p.rollout.deployment = cloneDeployment(d)
		p.rollout.retried = resubmitted(d, in.Eval)
		if d.JobSpecModifyIndex < in.Job.JobModifyIndex {
			p.rollout.since = d.JobSpecModifyIndex
		}
	}
	p.next = p.successors()
	return p
}

func (p *planner) close() {
	*p.list, p.nodes = p.nodes, nil
	nodeListPool.Put(p.list)
}

// newID derives the next ID from the seed.
func (p *planner) newID() cluster.ID {
	p.ids++
	return cluster.IDFrom(p.in.Seed, p.ids)
}

// newEval returns a new evaluation that follows this one.
func (p *planner) newEval(trigger, status string) cluster.Evaluation {
	eval := cluster.Evaluation{
		ID:           p.newID(),
		Namespace:    p.plan.Namespace,
		Priority:     p.in.Eval.Priority,
		Type:         p.in.Eval.Type,
		TriggeredBy:  trigger,
		JobID:        p.plan.JobID,
		Status:       status,
		PreviousEval: p.in.Eval.ID,
	}
	if p.in.Job != nil {
		eval.JobModifyIndex = p.in.Job.JobModifyIndex
	}
	return eval
}

// node returns the index of the node with that ID, or -1.
func (p *planner) node(id cluster.ID) int {
	// This runs several times per allocation. slices.BinarySearchFunc would copy each Node.
	lead := binary.BigEndian.Uint64(id[:])
	low, high := 0, len(p.nodes)
	for low < high {
		middle := (low + high) / 2
		other := &p.nodes[middle].ID
		if its := binary.BigEndian.Uint64(other[:]); its < lead || its == lead && other.Compare(id) < 0 {
			low = middle + 1
		} else {
			high = middle
		}
	}
	if low == len(p.nodes) || p.nodes[low].ID != id {
		return -1
	}
	return low
}

func (p *planner) filter(j *cluster.Job, g *cluster.TaskGroup) *nodeFilter {
	key := filterKey{j, g.Name}
	f := p.filters[key]
	if f == nil {
		f = newNodeFilter(j, g)
		p.filters[key] = f
	}
	return f
}

// destructive reports whether updating the allocation to the newest version requires replacing it.
func (p *planner) destructive(a *cluster.Allocation) bool {
	if a.Job == p.in.Job {
		return false
	}
	key := filterKey{a.Job, a.TaskGroup}
	result, known := p.destructiveCache[key]
	if !known {
		result = destructive(a.Job, p.in.Job, a.TaskGroup)
		p.destructiveCache[key] = result
	}
	return result
}

// stop stops an allocation, and frees its capacity for later placements.
func (p *planner) stop(a *cluster.Allocation, description string) {
	if !p.reachable(a) {
		p.markLost(a, description) // its node will never confirm the stop
		return
	}
	p.plan.Stops = append(p.plan.Stops, Stop{ID: a.ID, Description: description})
	p.stopped[a.ID] = true
	p.release(a)
	p.freed++
}

// scaleDown stops an allocation whose index is beyond the group's count.
func (p *planner) scaleDown(a *cluster.Allocation, count int) {
	p.stop(a, fmt.Sprint("count is now ", count)) // releases up to 0.3.0 parse this text
	p.plan.Stops[len(p.plan.Stops)-1].Transition.ScaleDown = true
}

func (p *planner) release(a *cluster.Allocation) {
	if i := p.node(a.NodeID); i >= 0 {
		p.nodes[i] = p.without(i, a)
	}
}

// without returns the node at the index with the allocation removed. A port stays taken if another
// of the job's allocations also holds it and keeps it, as when one waits for the other to stop. The
// next user of a stopping allocation's port waits for it too.
func (p *planner) without(node int, a *cluster.Allocation) Node {
	n := p.nodes[node].Minus(a)
	for _, b := range p.sharing(a) {
		if !p.stopped[b.ID] {
			n.Used = n.Used.Plus(a.Shared(b)).Plus(b.Shared(a))
		}
	}
	if len(a.Ports) == 0 {
		return n
	}
	if p.holders == nil {
		p.holders = map[cluster.ID][]*cluster.Allocation{}
		for _, b := range p.in.Allocs {
			if len(b.Ports) > 0 && !b.Terminal() {
				p.holders[b.NodeID] = append(p.holders[b.NodeID], b)
			}
		}
	}
	for _, b := range p.holders[a.NodeID] {
		if b != a && !p.stopped[b.ID] {
			n = n.withPorts(b.Ports)
		}
	}
	return n
}

// sharing returns the allocations that share capacity with this one.
func (p *planner) sharing(a *cluster.Allocation) []*cluster.Allocation {
	if p.pairs == nil {
		p.pairs = map[cluster.ID][]*cluster.Allocation{}
		waiting := map[cluster.ID][]*cluster.Allocation{} // by the allocation that they replace
		for _, next := range p.in.Allocs {
			if before := next.Details().PreviousAllocation; next.ClientStatus == cluster.ClientPending && !before.IsZero() {
				waiting[before] = append(waiting[before], next)
			}
		}
		for _, old := range p.in.Allocs {
			for _, next := range waiting[old.ID] {
				if next.Shared(old) != (cluster.Capacity{}) {
					p.pairs[old.ID], p.pairs[next.ID] = append(p.pairs[old.ID], next), append(p.pairs[next.ID], old)
				}
			}
		}
	}
	return p.pairs[a.ID]
}

// live reports whether the allocation is desired and not terminal, including this plan's decisions
// so far.
func (p *planner) live(a *cluster.Allocation) bool { return !a.Terminal() && !p.stopped[a.ID] }

func (p *planner) stopAll() {
	description := "the job was stopped"
	if p.in.Job == nil {
		description = "the job was purged"
	}
	for _, a := range p.in.Allocs {
		if p.live(a) {
			p.stop(a, description)
		}
	}
}

func (p *planner) stopRemovedGroups() {
	for _, a := range p.in.Allocs {
		if p.in.Job.Group(a.TaskGroup) == nil && p.live(a) {
			p.stop(a, "the group is no longer part of the job")
		}
	}
}

// finish records the evaluation's result, and keeps one blocked evaluation if placements are
// waiting for capacity.
func (p *planner) finish() {
	p.finishRollout()
	eval := &p.plan.Eval
	eval.SnapshotIndex = p.in.SnapshotIndex
	eval.QueuedAllocations = p.queued
	failed := len(eval.FailedTGAllocs) > 0
	keepFree(eval.FailedTGAllocs, p.in.Eval.FailedTGAllocs)
	// A blocked evaluation, even if it was made pending for a retry, stays the blocked one.
	waiting := failed && (p.in.Eval.Status == cluster.EvalBlocked || p.in.Eval.TriggeredBy == cluster.TriggerQueuedAllocs)
	eval.Status, eval.StatusDescription, eval.StatusReason = cluster.EvalComplete, "", ""
	if waiting {
		eval.Status, eval.StatusDescription = cluster.EvalBlocked, blockedDescription
	}
	for _, other := range p.in.Evals {
		if other.Status != cluster.EvalBlocked || other.ID == eval.ID {
			continue
		}
		if !failed || waiting {
			cancelled := *other
			cancelled.Status, cancelled.StatusDescription = cluster.EvalCanceled, "superseded by a newer evaluation"
			p.plan.Evals = append(p.plan.Evals, cancelled)
			continue
		}
		waiting = true
		eval.BlockedEval = other.ID
		if next := p.blocked(*other); !sameEval(next, *other) {
			next.SnapshotIndex = p.in.SnapshotIndex
			p.plan.Evals = append(p.plan.Evals, next)
		}
	}
	if failed && !waiting {
		blocked := p.blocked(p.newEval(cluster.TriggerQueuedAllocs, cluster.EvalBlocked))
		eval.BlockedEval = blocked.ID
		p.plan.Evals = append(p.plan.Evals, blocked)
	}
}

// keepFree keeps the previously reported free capacity if a failure is otherwise unchanged. Free
// capacity fluctuates constantly, and a retry that changes nothing must not cause a write.
func keepFree(now, before map[string]cluster.AllocMetric) {
	for group, metric := range now {
		old, failed := before[group]
		if !failed {
			continue
		}
		metric.Free = old.Free
		if sameFailure(metric, old) {
			now[group] = metric
		}
	}
}

const blockedDescription = "waiting for capacity to place the remaining allocations"

// blocked returns the evaluation updated to wait for the failed placements.
func (p *planner) blocked(eval cluster.Evaluation) cluster.Evaluation {
	eval.StatusDescription = blockedDescription
	eval.FailedTGAllocs = p.plan.Eval.FailedTGAllocs
	eval.QueuedAllocations = p.plan.Eval.QueuedAllocations
	eval.SnapshotIndex = cmp.Or(eval.SnapshotIndex, p.in.SnapshotIndex)
	return eval
}

// WaitsForCapacity reports whether a stopping allocation could unblock the evaluation, because some
// node was rejected due to allocations on it or on nodes like it. Otherwise it waits for a node to
// join or change.
func WaitsForCapacity(blocked *cluster.Evaluation) bool {
	for _, metric := range blocked.FailedTGAllocs {
		if metric.NodesExhausted > 0 {
			return true
		}
		for _, reason := range metric.Filtered() {
			switch reason.Code {
			case cluster.PlacementDistinctHosts, cluster.PlacementDistinctProperty, cluster.PlacementVolumeInUse, cluster.PlacementShareInUse:
				return true
			}
		}
	}
	return false
}
