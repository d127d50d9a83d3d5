// This file implements preemption: it evicts allocations of lower priority for placements that fit
// nowhere else. preempt_victims.go chooses the victims on one node.
//
// A victim is part of the placement that needs it, so that neither is applied without the other. It
// counts as used capacity until its tasks have exited. An ordinary placement therefore never takes
// capacity that is only about to be free, and a preempting one names everything that it waits for.

package scheduler

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// Occupants are the users of a node's resources, of all jobs.
type Occupants struct {
	Allocs []Occupant   // those that occupy resources
	Places []*Placement // of plans that are being committed
}

// Occupant is an allocation with the facts about its job that preemption needs.
type Occupant struct {
	*cluster.Allocation
	Priority  int  // of its job's newest version
	Deploying bool // its job has an active deployment
	Evicting  bool // a plan that is being committed evicts it
}

// preemptUnplaced places the requests that found no free capacity, by evicting other allocations.
// It runs last, so that the job first uses all the capacity that it releases itself.
func (p *planner) preemptUnplaced(all []groupState) {
	if !slices.ContainsFunc(all, func(w groupState) bool { return len(w.unplaced) > 0 }) || !p.mayPreempt() {
		return
	}
	p.preempting = true
	for i := range all {
		all[i].tried = -1
	}
	p.retryUnplaced(all)
	p.preempting = false
}

func (p *planner) mayPreempt() bool {
	return p.in.Occupants != nil && p.in.Config.PreemptionConfig.Allows(p.in.Job.Type) &&
		(p.in.LowestPriority == nil || cluster.MayPreempt(p.in.Job.Priority, p.in.LowestPriority()))
}

// preemptionOption is a way to fit a placement on one node.
type preemptionOption struct {
	cluster.Preemption
	vacated Node // the node once those allocations have stopped
	harm    harm
	score   float64 // as in ranker, for the vacated node
	scorers uint8
}

// preemptionCache holds a node's option until the node changes.
type preemptionCache struct {
	known  bool
	option *preemptionOption // nil if no eviction makes the placement fit
}

// leastHarmfulNode returns the node on which the request fits with the least harm, or -1 and nil.
// Among equals, the node's score decides as usual. replaced is the allocation whose capacity is
// already released for the request, or nil.
func (r *ranker) leastHarmfulNode(a *placementRequest, replaced *cluster.Allocation) (at int, best *preemptionOption) {
	if r.preemptions == nil {
		r.preemptions = make([]preemptionCache, len(r.p.nodes))
	}
	first, end := 0, len(r.p.nodes)
	if a.node >= 0 {
		first, end = a.node, a.node+1
	}
	at, bestScore, avoid := -1, 0.0, r.p.penaltyNodes(a)
	for node := first; node < end; node++ {
		if !r.isFeasible(node) || r.conflict(node) != nil {
			continue
		}
		if !r.preemptions[node].known {
			r.preemptions[node] = preemptionCache{true, r.preemptionOn(node, replaced)}
		}
		option := r.preemptions[node].option
		if option == nil {
			continue
		}
		sum, parts := option.score, option.scorers
		if slices.Contains(avoid, node) {
			sum, parts = sum-1, parts+1
		}
		score := finalScore(sum, parts, r.boost(node))
		if best == nil || cmp.Or(option.harm.compare(best.harm), cmp.Compare(bestScore, score)) < 0 {
			at, best, bestScore = node, option, score
		}
	}
	return at, best
}

// preemptionOn returns the least harmful option on a node that is too full, or nil if there is
// none.
func (r *ranker) preemptionOn(node int, replaced *cluster.Allocation) *preemptionOption {
	full := r.p.nodes[node]
	if full.Attributes[cluster.AttributePreemption] == "" {
		return nil
	}
	option := r.chooseVictims(r.p.candidatesOn(full, replaced))
	if option == nil {
		return nil
	}
	r.p.nodes[node] = option.vacated
	r.rate(node)
	option.score, option.scorers = r.score[node], r.scorers[node]
	r.p.nodes[node] = full
	r.rate(node)
	return option
}

// recordPreemption adds the option to the placement.
func (p *planner) recordPreemption(placement *Placement, option *preemptionOption) {
	placement.Preemption = &cluster.Preemption{Victims: option.Victims, Awaited: option.Awaited}
	if p.evicted == nil {
		p.evicted = map[cluster.ID]bool{}
	}
	for _, id := range option.Victims {
		p.evicted[id] = true
	}
}

// placementsOn returns the plan's placements on the node so far.
func (p *planner) placementsOn(node cluster.ID) (all []*Placement) {
	if p.placesByNode == nil {
		p.placesByNode = map[cluster.ID][]int{}
	}
	for ; p.placesIndexed < len(p.plan.Places); p.placesIndexed++ {
		id := p.plan.Places[p.placesIndexed].NodeID
		p.placesByNode[id] = append(p.placesByNode[id], p.placesIndexed)
	}
	for _, i := range p.placesByNode[node] {
		all = append(all, &p.plan.Places[i])
	}
	return all
}
