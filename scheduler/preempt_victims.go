// This file chooses the victims of a preemption on one node.

package scheduler

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// harm measures the cost of evictions. Each field outweighs all later ones, and the zero value is
// that of evicting nothing.
type harm struct {
	priority int // the highest among the victims
	costly   int // victims for which isCostlyToEvict holds
	size     int // their MHz plus their MB of memory
	victims  int
}

func (h harm) compare(other harm) int {
	return cmp.Or(cmp.Compare(h.priority, other.priority), cmp.Compare(h.costly, other.costly),
		cmp.Compare(h.size, other.size), cmp.Compare(h.victims, other.victims))
}

func (h harm) plus(other harm) harm {
	return harm{max(h.priority, other.priority), h.costly + other.costly, h.size + other.size, h.victims + other.victims}
}

// isCostlyToEvict reports whether an eviction costs more than a restart elsewhere: the allocation
// belongs to its node, has data there, or is part of a job whose deployment could fail without it.
func isCostlyToEvict(o Occupant) bool {
	g := o.Group()
	return o.Deploying || o.Job.IsSystem() || len(g.Volumes) > 0 || g.EphemeralDisk.Sticky
}

// stopsSlowly reports whether the allocation was stopped with a shutdown delay that is too long to
// wait for.
func stopsSlowly(a *cluster.Allocation) bool {
	g := a.Group()
	return a.DesiredStatus == cluster.DesiredStop && !a.SkipsShutdownDelay() &&
		slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return g.ShutdownDelay+t.ShutdownDelay > cluster.MaxEvictionDelay })
}

// candidate is an allocation whose resources a placement may take over.
type candidate struct {
	alloc *cluster.Allocation
	frees Placement // its ports and grants, and the capacity that its exit frees
	harm  harm      // zero if it is stopping anyway
}

// candidatesOn returns the node's candidates, and the node without them. replaced is as for
// leastHarmfulNode.
func (p *planner) candidatesOn(n Node, replaced *cluster.Allocation) ([]candidate, Node) {
	occupants := p.in.Occupants(n.ID)
	places := slices.Concat(occupants.Places, p.placementsOn(n.ID))
	released := func(id cluster.ID) bool { return p.stopped[id] || replaced != nil && id == replaced.ID }
	shared := sharedCapacity(occupants.Allocs, places, released)
	candidates := make([]candidate, 0, len(occupants.Allocs))
	var staying []cluster.AllocatedPort
	for _, o := range occupants.Allocs {
		if released(o.ID) {
			continue
		}
		stopping := o.ServerTerminal() || o.Evicting || p.evicted[o.ID]
		if stopsSlowly(o.Allocation) || !stopping && (!cluster.MayPreempt(p.in.Job.Priority, o.Priority) || o.Job.Key() == p.in.Job.Key()) {
			staying = append(staying, o.Ports...)
			continue
		}
		needs := o.Group().Resources()
		c := candidate{alloc: o.Allocation, frees: Placement{Needs: needs.Minus(needs.Common(shared[o.ID])), Ports: o.Ports, Grants: o.Grants()}}
		if !stopping {
			c.harm = harm{priority: o.Priority, size: needs.CPU + needs.MemoryMB, victims: 1}
			if isCostlyToEvict(o) {
				c.harm.costly = 1
			}
		}
		candidates = append(candidates, c)
		used := n.Used.Minus(c.frees.Needs)
		n = n.Minus(o.Allocation)
		n.Used = used
	}
	// A candidate's port may already be promised to an allocation that waits for it.
	for _, place := range places {
		staying = append(staying, place.Ports...)
	}
	return candidates, n.withPorts(staying)
}

// sharedCapacity returns, by allocation, the capacity that it shares with a predecessor or a
// replacement on the node. That part stays in use when it exits.
func sharedCapacity(allocs []Occupant, places []*Placement, released func(cluster.ID) bool) (shared map[cluster.ID]cluster.Capacity) {
	find := func(id cluster.ID) *cluster.Allocation {
		if id.IsZero() {
			return nil
		}
		if i := slices.IndexFunc(allocs, func(o Occupant) bool { return o.ID == id }); i >= 0 {
			return allocs[i].Allocation
		}
		return nil
	}
	add := func(id cluster.ID, c cluster.Capacity) {
		if shared == nil {
			shared = map[cluster.ID]cluster.Capacity{}
		}
		shared[id] = shared[id].Plus(c)
	}
	for _, next := range allocs {
		if next.ClientStatus != cluster.ClientPending || released(next.ID) {
			continue
		}
		if old := find(next.Details().PreviousAllocation); old != nil && !released(old.ID) {
			add(old.ID, next.Shared(old))
			add(next.ID, next.Shared(old))
		}
	}
	for _, place := range places {
		old := find(place.Previous)
		if old != nil && released(old.ID) { // see awaitedCapacity
			old = find(old.Details().PreviousAllocation)
		}
		if old != nil && !place.Role.Beside() {
			add(old.ID, place.Needs)
		}
	}
	return shared
}

// chooseVictims returns the least harmful option that it finds, or nil if the placement does not
// fit even on empty, the node without any of the candidates. The best set is a knapsack problem, so
// this compares two greedy ones: that which spares large allocations first, and that which spares
// small ones first.
func (r *ranker) chooseVictims(candidates []candidate, empty Node) *preemptionOption {
	if len(candidates) == 0 || !r.fitsOn(&empty) {
		return nil
	}
	best := r.spareCandidates(candidates, empty, -1)
	if other := r.spareCandidates(candidates, empty, 1); other.harm.compare(best.harm) < 0 {
		return other
	}
	return best
}

// spareCandidates puts the candidates back on the node, the most valuable first, unless the
// placement would no longer fit. Each remaining one is therefore necessary, and no choice has a
// lower highest priority. sizeOrder is 1 to start with small allocations, and -1 with large ones.
// Of equal allocations, the oldest is spared, because it has done the most work.
func (r *ranker) spareCandidates(candidates []candidate, empty Node, sizeOrder int) *preemptionOption {
	slices.SortFunc(candidates, func(a, b candidate) int {
		if order := cmp.Or(b.harm.victims-a.harm.victims, b.harm.priority-a.harm.priority, b.harm.costly-a.harm.costly, sizeOrder*(a.harm.size-b.harm.size)); order != 0 {
			return order
		}
		return cmp.Or(cmp.Compare(a.alloc.CreateIndex, b.alloc.CreateIndex), cmp.Compare(a.alloc.Index, b.alloc.Index), a.alloc.ID.Compare(b.alloc.ID))
	})
	option := &preemptionOption{vacated: empty}
	for i := range candidates {
		c := &candidates[i]
		switch with := option.vacated.With(&c.frees); {
		case r.fitsOn(&with):
			option.vacated = with
		case c.harm.victims == 0:
			option.Awaited = append(option.Awaited, c.alloc.ID)
		default:
			option.Victims, option.harm = append(option.Victims, c.alloc.ID), option.harm.plus(c.harm)
		}
	}
	return option
}

// fitsOn reports whether the node has the capacity, ports, cores and devices for the placement.
func (r *ranker) fitsOn(n *Node) bool {
	return n.free().Lacking(r.grants.totalNeed(r.need, n)) == "" && r.ports.lacks(n).none() && r.grants.lacks(n) == ""
}
