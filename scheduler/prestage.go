package scheduler

import (
	"slices"

	"github.com/cluster/cluster/cluster"
)

// This file prestages replacements during a deployment.
//
// A new version may be unable to start at all, for example because its binary or image is missing.
// That must not cost a running allocation. So the new allocation is placed while the old one is
// still desired, and its node prepares everything but starts no task. Once it is ready and
// max_parallel allows, the old one is stopped and the new one starts. If it never becomes ready,
// the old one is untouched. Prestaging never makes the two overlap: on the same node, the new one
// also waits for the old one to exit.
//
// No extra state is stored. A replacement is prestaged as long as its predecessor is desired; see
// [cluster.Allocation.IsPrestaged].
//
// Older servers and nodes do not support this. While any server is older, and on any older node,
// the old allocation is stopped first.

// successors returns the pending and failed allocations of the newest version, by the ID of the
// allocation that they replace.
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

// prestagedFor returns the allocation that is prestaged to replace this one, or nil.
func (p *planner) prestagedFor(a *cluster.Allocation) *cluster.Allocation {
	if next := p.next[a.ID]; next != nil && next.IsPrestaged(a) && !p.stopped[next.ID] {
		return next
	}
	return nil
}

// failedReplacement returns the prestaged or surge replacement of a live allocation if that failed
// in this deployment. It returns nil otherwise, and for a nil allocation.
func (p *planner) failedReplacement(a *cluster.Allocation) *cluster.Allocation {
	if a == nil {
		return nil
	}
	next, d := p.next[a.ID], p.rollout.deployment
	if next != nil && next.Role == cluster.RoleSurge && next.ClientStatus == cluster.ClientFailed && p.live(a) && p.current(a) {
		return next // it was a move to another node
	}
	if next == nil || d == nil || p.rollout.retried != nil || !p.live(a) || p.current(a) || next.ClientStatus != cluster.ClientFailed || next.DeploymentID != d.ID {
		return nil
	}
	return next
}

// withdrawPrestaged stops the prestaged replacements of unknown allocations, which are then handled
// on their own.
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

// resolveOutgoing picks one allocation for a slot whose allocation is not the prestaged replacement
// of its outgoing one.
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

// decidePrestaged plans a slot with a prestaged replacement. It reports whether the slot needs
// further decisions, in which case the old allocation has it again.
func (p *planner) decidePrestaged(w *groupState, s *slot) bool {
	old, next := s.outgoing, s.alloc
	switch {
	case w.phase == phaseFailed || p.drainingNode(next) != nil || !p.reachable(next) || p.yieldsToUnready(w, old):
		why := "the deployment failed before it started"
		if n := p.drainingNode(next); n != nil {
			why = drainReason(n)
		} else if !p.reachable(next) {
			why = "its node is unreachable"
		} else if w.phase != phaseFailed {
			why = "an allocation that is not ready is updated first"
		}
		p.stop(next, why)
		s.alloc, s.outgoing = old, nil
		return true
	case !p.live(old), p.pastDrainDeadline(old), w.phase == phaseNone,
		next.Ready() && !p.isPaused(w) && p.inFlight(w) < w.strategy.MaxParallel && !p.costsAvailability(w, old) && p.allPrestagedAreReady(w):
		switch {
		case p.stopped[old.ID] || old.ServerTerminal():
		case p.pastDrainDeadline(old):
			p.stop(old, drainReason(p.drainingNode(old)))
		default:
			p.stop(old, p.replacedBy())
		}
		p.plan.Updates = append(p.plan.Updates, Update{ID: next.ID, Settled: p.in.Roles && next.Canary() && !p.awaitsPromotion(w.group.Name)}) // notifies its node
	}
	return false
}

// pastDrainDeadline reports whether the allocation's node is draining and past its deadline.
func (p *planner) pastDrainDeadline(a *cluster.Allocation) bool {
	n := p.drainingNode(a)
	return n != nil && n.DrainStrategy.Forced(p.in.Now)
}

// inFlight counts the allocations that the group's deployment has started and that are not healthy
// yet.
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

// shouldPrestage reports whether a placement on the node is prestaged for the allocation that it
// replaces.
func (p *planner) shouldPrestage(a *placementRequest, node int) bool {
	return p.in.Standby && p.nodes[node].Attributes[cluster.AttributeStandby] != "" &&
		!a.keepVersion && !p.current(a.previous) && a.previous.Job.CreateIndex == a.job.CreateIndex &&
		a.previous.ClientStatus == cluster.ClientRunning && !p.unknown(a.previous) && p.drainingNode(a.previous) == nil &&
		!p.rollout.id(a.previous.TaskGroup).IsZero()
}

// prestagedCanStart reports whether any prestaged allocation can stop waiting.
func prestagedCanStart(in Input) bool {
	return anyPrestaged(in, func(old, next *cluster.Allocation) bool { return next.Ready() || old.Terminal() })
}

// hasPrestaged reports whether any allocation is prestaged.
func hasPrestaged(in Input) bool {
	return anyPrestaged(in, func(*cluster.Allocation, *cluster.Allocation) bool { return true })
}

// anyPrestaged reports whether any prestaged allocation and its predecessor satisfy the predicate.
func anyPrestaged(in Input, match func(old, next *cluster.Allocation) bool) bool {
	p := planner{in: in}
	p.next = p.successors()
	return slices.ContainsFunc(in.Allocs, func(a *cluster.Allocation) bool {
		next := p.prestagedFor(a)
		return next != nil && match(a, next)
	})
}
