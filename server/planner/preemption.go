// This file gives the scheduler the allocations of other jobs, for preemption.

package planner

import (
	"math"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// addPreemption lets the scheduler preempt if the configuration allows that for the input's job,
// and all servers support it. Nothing is read until a placement fails.
func (p *Planner) addPreemption(in *scheduler.Input, snapshot *state.Snapshot) {
	if in.Job == nil || !in.Config.PreemptionConfig.Allows(in.Job.Type) {
		return
	}
	in.LowestPriority = func() int {
		if p.config.Understood(state.KindCommitPreemptions) != nil {
			return math.MaxInt32 // no job may be preempted
		}
		return p.lowestPriority(snapshot)
	}
	var inFlight map[cluster.ID][]*cluster.Placement
	in.Occupants = func(node cluster.ID) scheduler.Occupants {
		if inFlight == nil {
			inFlight = p.overlay.placementsByNode(snapshot)
		}
		return occupantsOf(snapshot, node, inFlight[node])
	}
}

// priorityFloor is the lowest priority of any job that is not dead, at one index of the jobs table.
type priorityFloor struct {
	index    uint64
	priority int
}

// lowestPriority returns the lowest priority of the jobs that can have allocations. Where all jobs
// have a similar priority, it spares each failed placement a scan of all allocations.
func (p *Planner) lowestPriority(snapshot *state.Snapshot) int {
	floor := priorityFloor{snapshot.TableIndex(state.Jobs), math.MaxInt32}
	if known := p.priorityFloor.Load(); known != nil && known.index == floor.index {
		return known.priority
	}
	for job := range snapshot.Jobs(cluster.AllNamespaces, "") {
		if job.Status != cluster.JobStatusDead {
			floor.priority = min(floor.priority, job.Priority)
		}
	}
	p.priorityFloor.Store(&floor)
	return floor.priority
}

// occupantsOf returns the node's occupants, given the in-flight placements on it.
func occupantsOf(snapshot *state.Snapshot, node cluster.ID, inFlight []*cluster.Placement) scheduler.Occupants {
	all := scheduler.Occupants{Places: inFlight}
	var last scheduler.Occupant // adjacent allocations are often of one job
	for a := range snapshot.AllocsByNode(node) {
		if !a.Occupies() {
			continue
		}
		if last.Allocation == nil || last.Job != a.Job {
			d := snapshot.LatestDeployment(a.Namespace(), a.JobID())
			last.Priority, last.Deploying = snapshot.PriorityOf(a), d != nil && d.Active()
		}
		last.Allocation = a
		last.Evicting = slices.ContainsFunc(inFlight, func(place *cluster.Placement) bool { return place.Preemption.Includes(a.ID) })
		all.Allocs = append(all.Allocs, last)
	}
	return all
}

// placementsByNode returns the in-flight placements that the snapshot does not contain.
func (o *planOverlay) placementsByNode(snapshot *state.Snapshot) map[cluster.ID][]*cluster.Placement {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.placementsByNodeLocked(snapshot)
}

func (o *planOverlay) placementsByNodeLocked(snapshot *state.Snapshot) map[cluster.ID][]*cluster.Placement {
	all := map[cluster.ID][]*cluster.Placement{}
	for _, plan := range o.plans {
		if !isInFlight(snapshot, plan) {
			continue
		}
		for i := range plan.Places {
			all[plan.Places[i].NodeID] = append(all[plan.Places[i].NodeID], &plan.Places[i])
		}
	}
	return all
}

// vacated returns the node as a preempting placement finds it when it starts. gone are the
// allocations that are already subtracted from it.
func vacated(snapshot *state.Snapshot, node scheduler.Node, place *cluster.Placement, gone map[cluster.ID]bool, inFlight []*cluster.Placement) scheduler.Node {
	var staying cluster.Placement // a victim's port may already be promised to one of these
	for a := range snapshot.AllocsByNode(node.ID) {
		switch {
		case gone[a.ID] || !a.Occupies():
		case place.Preemption.Includes(a.ID):
			node = node.Minus(a)
		default:
			staying.Ports = append(staying.Ports, a.Ports...)
		}
	}
	for _, other := range inFlight {
		staying.Ports = append(staying.Ports, other.Ports...)
	}
	return node.With(&staying)
}

// lowersPriority reports whether the evaluation is for a job version with a lower priority than an
// earlier one. Blocked jobs may now preempt it, although no capacity has appeared.
func lowersPriority(snapshot *state.Snapshot, eval *cluster.Evaluation) bool {
	job := snapshot.Job(eval.Namespace, eval.JobID)
	if job == nil || job.Version == 0 || eval.TriggeredBy != cluster.TriggerJobRegister {
		return false
	}
	return slices.ContainsFunc(snapshot.JobVersions(job.Namespace, job.ID), func(before *cluster.Job) bool { return before.Priority > job.Priority })
}
