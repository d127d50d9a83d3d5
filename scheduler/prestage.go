package scheduler

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// What a rollout brings may be unable to start at all: its program or its image is not there. That must cost nobody the
// instance that runs. So the new instance is placed while the old one is still wanted, and stands by: its node makes
// ready all that it needs and starts nothing. Once it is ready and its turn has come, the old one is stopped and the
// new one is told to go on. If it never gets so far, the old one was not touched. The two never run side by side
// because of this: on one node the new one also waits for the old one's end.
//
// Nothing is stored for it. A replacement stands by as long as what it replaces is wanted, see
// cluster.Allocation.StandsBy.
//
// Older servers and nodes know nothing of this. While one of the servers is older, and on each node that is, the old
// instance is stopped first.

// successors are, by the ID of what they replace, the instances that were placed for the newest version and have not started
// anything so far: those that stand by, and those that have failed.
func (p *planner) successors() map[cluster.ID]*cluster.Allocation {
	if p.in.Job == nil {
		return nil
	}
	var all map[cluster.ID]*cluster.Allocation
	for _, a := range p.in.Allocs {
		if a.ServerTerminal() || a.ClientStatus != cluster.ClientPending && a.ClientStatus != cluster.ClientFailed || !p.current(a) {
			continue
		}
		before := a.Details().PreviousAllocation
		if known := all[before]; before.IsZero() || known != nil && known.CreateIndex > a.CreateIndex {
			continue
		}
		if all == nil {
			all = map[cluster.ID]*cluster.Allocation{}
		}
		all[before] = a
	}
	return all
}

// prestagedFor is what stands by for the instance, nil if nothing does.
func (p *planner) prestagedFor(a *cluster.Allocation) *cluster.Allocation {
	if next := p.next[a.ID]; next != nil && next.StandsBy(a) && !p.stopped[next.ID] {
		return next
	}
	return nil
}

// failedReplacement is what stood by for the live instance in this rollout, or ran beside it, and failed, nil if nothing did or there is no instance.
func (p *planner) failedReplacement(a *cluster.Allocation) *cluster.Allocation {
	if a == nil {
		return nil
	}
	next, d := p.next[a.ID], p.rollout.deployment
	if next != nil && next.Role == cluster.RoleBeside && next.ClientStatus == cluster.ClientFailed && p.live(a) && p.current(a) {
		return next // it was to take the place on another node
	}
	if next == nil || d == nil || p.rollout.retried != nil || !p.live(a) || p.current(a) || next.ClientStatus != cluster.ClientFailed || next.DeploymentID != d.ID {
		return nil
	}
	return next
}

// withdrawPrestaged ends what stands by for an instance of whose node nothing is known: what becomes of that one is decided without it.
func (p *planner) withdrawPrestaged(group string) {
	for _, a := range p.in.Allocs {
		if a.TaskGroup != group || !p.unknown(a) {
			continue
		}
		if next := p.prestagedFor(a); next != nil {
			p.stop(next, "the node of the allocation it was to replace is unreachable")
		}
	}
}

// resolveOutgoing gives the slot to one of two where what runs has no follower in it.
func (p *planner) resolveOutgoing(s *slot) {
	old := s.outgoing
	if old == nil || s.alloc == p.prestagedFor(old) {
		return
	}
	s.outgoing = nil
	switch {
	case s.alloc == nil:
		s.alloc = old
	case p.better(old, s.alloc):
		p.stopDuplicate(s.alloc)
		s.alloc = old
	default:
		p.stopDuplicate(old)
	}
}

// decidePrestaged decides about a slot in which a new instance stands by for an old one. It reports whether there is more to decide about the
// slot: then the old one has it again.
func (p *planner) decidePrestaged(w *groupState, s *slot) bool {
	old, next := s.outgoing, s.alloc
	switch {
	case w.phase == phaseFailed || p.drainingNode(next) != nil || !p.reachable(next):
		why := "the deployment failed before it started"
		if n := p.drainingNode(next); n != nil {
			why = drainReason(n)
		} else if !p.reachable(next) {
			why = "its node is unreachable"
		}
		p.stop(next, why)
		s.alloc, s.outgoing = old, nil
		return true
	case !p.live(old), p.pastDrainDeadline(old), w.phase == phaseNone, next.Ready() && p.inFlight(w) < w.strategy.MaxParallel:
		switch {
		case p.stopped[old.ID] || old.ServerTerminal():
		case p.pastDrainDeadline(old):
			p.stop(old, drainReason(p.drainingNode(old)))
		default:
			p.stop(old, p.replacedBy())
		}
		p.plan.Updates = append(p.plan.Updates, Update{ID: next.ID, Settled: p.in.Roles && next.Canary() && !p.awaitsPromotion(w.group.Name)}) // tells its node
	}
	return false
}

// pastDrainDeadline reports whether the allocation's node is being drained and the time for leaving it is over.
func (p *planner) pastDrainDeadline(a *cluster.Allocation) bool {
	n := p.drainingNode(a)
	return n != nil && n.DrainStrategy.Forced(p.in.Now)
}

// inFlight is how many instances the group's rollout has told to start that are not healthy yet.
func (p *planner) inFlight(w *groupState) int {
	n := 0
	for i := range w.slots {
		s := &w.slots[i]
		if s.surge != nil && !s.surge.Canary() {
			n++
		}
		if a := s.alloc; a != nil && p.live(a) && p.current(a) && a.Health != cluster.HealthHealthy && a.DeploymentID == p.rollout.deployment.ID &&
			(s.outgoing == nil || !p.live(s.outgoing)) {
			n++
		}
	}
	return n
}

// shouldPrestage reports whether the instance that is placed on the node is to stand by for the one that it replaces.
func (p *planner) shouldPrestage(a *placementRequest, node int) bool {
	return p.in.Standby && p.nodes[node].Attributes[cluster.AttributeStandby] != "" &&
		!a.keepVersion && !p.current(a.previous) && a.previous.Job.CreateIndex == a.job.CreateIndex &&
		a.previous.ClientStatus == cluster.ClientRunning && !p.unknown(a.previous) && p.drainingNode(a.previous) == nil &&
		!p.rollout.id(a.previous.TaskGroup).IsZero()
}

// prestagedCanStart reports whether something that stands by need not wait any longer.
func prestagedCanStart(in Input) bool {
	return anyPrestaged(in, func(old, next *cluster.Allocation) bool { return next.Ready() || old.Terminal() })
}

// hasPrestaged reports whether anything stands by.
func hasPrestaged(in Input) bool {
	return anyPrestaged(in, func(*cluster.Allocation, *cluster.Allocation) bool { return true })
}

// anyPrestaged reports whether one of those that stand by, and what it would replace, are such.
func anyPrestaged(in Input, match func(old, next *cluster.Allocation) bool) bool {
	p := planner{in: in}
	p.next = p.successors()
	return slices.ContainsFunc(in.Allocs, func(a *cluster.Allocation) bool {
		next := p.prestagedFor(a)
		return next != nil && match(a, next)
	})
}
