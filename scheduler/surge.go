package scheduler

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// This file implements surge updates and canaries.
//
// If two allocations can overlap ([cluster.TaskGroup.NoOverlapReason]), or the job uses canaries,
// the new allocation is placed beside the old one. It starts, becomes healthy and receives traffic,
// and only then is the old one stopped. So clients see no downtime, even with a count of 1. Without
// capacity for both, the old allocation stops first as usual (see prestage.go); canaries wait for
// capacity.
//
// The new allocation's Role records this state. It is tracked in slot.surge, apart from the slot's
// own allocation, and decisions about the old one ignore it. So a canary never takes the place of
// an old allocation that failed or whose node was lost.

// setSurge records a surge allocation for the slot. Of two, the newer one is kept. The other is
// returned, to be treated like any older allocation; otherwise the result is nil.
func (s *slot) setSurge(a *cluster.Allocation) *cluster.Allocation {
	if s.surge != nil && (a.Job.Version < s.surge.Job.Version || a.Job.Version == s.surge.Job.Version && a.CreateIndex < s.surge.CreateIndex) {
		return a
	}
	before := s.surge
	s.surge = a
	return before
}

// isReplaced reports whether another allocation has taken this one's slot. A surge allocation has
// not, while it has that role.
func (p *planner) isReplaced(a *cluster.Allocation) bool {
	next := a.Details().NextAllocation
	if next.IsZero() {
		return false
	}
	if p.surgeAllocs == nil {
		p.surgeAllocs = map[cluster.ID]bool{}
		for _, b := range p.in.Allocs {
			if b.Role.Beside() {
				p.surgeAllocs[b.ID] = true
			}
		}
	}
	return !p.surgeAllocs[next]
}

// dropOutdatedSurge stops a surge allocation of an outdated version. If the slot has no other live
// allocation, it becomes the slot's allocation instead.
func (p *planner) dropOutdatedSurge(s *slot) {
	b := s.surge
	if b == nil || p.current(b) || !p.destructive(b) {
		return
	}
	s.surge = nil
	if s.alloc != nil && p.live(s.alloc) {
		p.stop(b, "the job has a newer version")
		return
	}
	s.alloc = b
}

// decideSurge lets the slot's surge allocation take over, stops it, or leaves it waiting. It
// reports whether the slot needs further decisions.
func (p *planner) decideSurge(w *groupState, s *slot) bool {
	old, next := s.alloc, s.surge
	exists := old != nil && p.live(old)
	moves := exists && p.current(old) // a move to another node, which no deployment controls
	awaits := !moves && next.Canary() && p.awaitsPromotion(w.group.Name)
	why := ""
	switch {
	case p.done(next): // a completed canary does not need its node
	case !p.reachable(next):
		why = "its node is unreachable"
	case p.drainingNode(next) != nil:
		why = drainReason(p.drainingNode(next))
	case w.phase == phaseFailed && !moves && (exists || awaits):
		why = "the deployment failed before it started"
	case moves && next.Health == cluster.HealthUnhealthy && p.drainingNode(old) == nil && !p.isRebalancing():
		why = unhealthyAfterMove // its drain was canceled
	}
	if why != "" && (exists || awaits || p.yieldsSlot(next)) {
		p.stop(next, why)
		s.surge = nil
		return true
	}
	switch {
	case awaits || w.phase == phaseHeld && exists && !moves:
		p.updateSurge(w, next)
		return true
	case exists && next.Health != cluster.HealthHealthy && !p.pastDrainDeadline(old) && !p.hasAnonymousData(old):
		p.updateSurge(w, next)
		return false
	case exists && moves && p.drainingNode(old) != nil:
		p.stop(old, drainReason(p.drainingNode(old)))
	case exists && moves:
		p.stop(old, "moved to another node")
	case exists:
		p.stop(old, p.replacedBy())
	case p.revertsSlot(w, &slot{index: s.index, node: s.node, open: s.open, alloc: next}):
		s.alloc, s.surge = next, nil
		return false
	}
	update := Update{ID: next.ID, Settled: p.in.Roles}
	if !p.current(next) {
		update.DeploymentID = p.rollout.id(w.group.Name)
	}
	if update != (Update{ID: next.ID}) { // otherwise its role stays until all servers support roles
		p.plan.Updates = append(p.plan.Updates, update)
	}
	if exists {
		s.displaced = old
	} else {
		p.releaseShared(next)
	}
	s.alloc, s.surge = next, nil
	return false
}

// releaseShared frees the capacity that an allocation, which now has its slot to itself, shares
// with a predecessor that is still stopping.
func (p *planner) releaseShared(next *cluster.Allocation) {
	settled := *next
	settled.Role = cluster.RoleOrdinary
	for _, before := range p.in.Allocs {
		if i := p.node(next.NodeID); before.ID == next.Details().PreviousAllocation && settled.Shared(before) != (cluster.Capacity{}) {
			p.nodes[i].Used = p.nodes[i].Used.Minus(settled.Shared(before))
			p.freed++
		}
	}
}

// updateSurge updates a surge allocation in place to the newest version.
func (p *planner) updateSurge(w *groupState, next *cluster.Allocation) {
	if !p.current(next) {
		p.plan.Updates = append(p.plan.Updates, Update{ID: next.ID, DeploymentID: p.rollout.id(w.group.Name)})
	}
}

// isPaused reports whether a user has paused the group's rollout, which then starts no step.
func (p *planner) isPaused(w *groupState) bool {
	return w.phase == phaseHeld && p.rollout.deployment.Status == cluster.DeploymentPaused
}

// awaitsPromotion reports whether the group's canaries have not been promoted.
func (p *planner) awaitsPromotion(group string) bool {
	d := p.rollout.deployment
	return d != nil && d.Active() && d.TaskGroups[group].AwaitsPromotion()
}

// olderVersionAlloc returns an allocation of the version that serves while the newest is being
// tried. It returns nil if there is none, or if not all servers support Placement.Like.
func (p *planner) olderVersionAlloc(w *groupState) (model *cluster.Allocation) {
	for i := range w.slots {
		s := &w.slots[i]
		a := cmp.Or(s.outgoing, s.alloc)
		if a == nil && s.open && s.former != nil && p.interrupted(w, s.former) {
			a = s.former // it is replaced with its own version
		}
		if a != nil && p.live(a) && p.drainStopsSystemAlloc(a) {
			continue // whether or not its slot has been decided yet
		}
		if p.in.Roles && a != nil && !p.current(a) && a.Job.CreateIndex == p.in.Job.CreateIndex &&
			(model == nil || p.live(a) && !p.live(model) || p.live(a) == p.live(model) && a.Job.Version > model.Job.Version) {
			model = a
		}
	}
	return model
}

// missingCanaries returns the number of canaries that the group still needs.
func (p *planner) missingCanaries(w *groupState) int {
	d := p.rollout.deployment
	if d.Status == cluster.DeploymentPaused || !p.in.Roles {
		return 0
	}
	missing := d.TaskGroups[w.group.Name].DesiredCanaries
	for i := range w.slots {
		s := &w.slots[i]
		if s.surge != nil && s.surge.Canary() || s.alloc != nil && s.alloc.Role == cluster.RoleSystemCanary && p.current(s.alloc) || s.failedReplacement != nil {
			missing--
		}
	}
	return missing
}

// canaryRole returns the role of the job's canaries. In a system job, a canary replaces the node's
// old allocation.
func (p *planner) canaryRole() cluster.Role {
	if p.in.Job.IsSystem() {
		return cluster.RoleSystemCanary
	}
	return cluster.RoleCanary
}

// wantedCanaries returns the number of canaries for the group: none if no older allocation has to
// be replaced, and none during a rollback.
func (p *planner) wantedCanaries(w *groupState) int {
	if w.strategy.Canary <= 0 || !p.in.Roles || p.isRollback(w.group.Name) {
		return 0
	}
	old := 0
	for i := range w.slots {
		if a := w.slots[i].alloc; a != nil && p.live(a) && !p.current(a) && !p.updatable(a) {
			old++
		}
	}
	if p.in.Job.IsSystem() {
		return min((old*w.strategy.Canary+99)/100, w.strategy.MaxParallel, old)
	}
	return min(w.strategy.Canary, old)
}

// promotedBefore reports whether a promoted version differs from the newest only by in-place
// changes, such as the count.
func (p *planner) promotedBefore(group string) bool {
	d := p.rollout.superseded
	if d == nil || !d.TaskGroups[group].Promoted {
		return false
	}
	return slices.ContainsFunc(p.in.Allocs, func(a *cluster.Allocation) bool {
		return a.TaskGroup == group && ofVersion(d, a.Job) && !p.destructive(a)
	})
}

// role returns the role for a placement: RoleSurge if it can overlap with the allocation that it
// replaces.
func (p *planner) role(a *placementRequest) cluster.Role {
	switch old := a.previous; {
	case !p.in.Roles:
	case a.role != cluster.RoleOrdinary:
		return a.role
	case a.keepVersion || a.like != nil || a.reason == "" || !p.live(old) || p.unknown(old) || old.ClientStatus != cluster.ClientRunning || old.Job.CreateIndex != a.job.CreateIndex:
	case updateStrategy(a.job, a.job.Group(old.TaskGroup)) == nil || a.job.Group(old.TaskGroup).NoOverlapReason() != "":
	case p.pastDrainDeadline(old), p.hasAnonymousData(old):
	default:
		return cluster.RoleSurge
	}
	return cluster.RoleOrdinary
}

// surgeCanTakeOver reports whether any surge allocation is ready to take over its slot.
func surgeCanTakeOver(in Input) bool {
	return slices.ContainsFunc(in.Allocs, func(a *cluster.Allocation) bool {
		if a.Role == cluster.RoleOrdinary || a.Canary() && in.Deployment.TaskGroups[a.TaskGroup].AwaitsPromotion() {
			return false
		}
		if a.Terminal() {
			return a.RanToCompletion() && ofVersion(in.Deployment, a.Job) && sharesSlot(in.Allocs, a)
		}
		return a.Health == cluster.HealthHealthy || !slices.ContainsFunc(in.Allocs, func(old *cluster.Allocation) bool {
			return old.ID == a.Details().PreviousAllocation && !old.Terminal()
		})
	})
}

// hasSurge reports whether any surge allocation is live.
func hasSurge(in Input) bool {
	return slices.ContainsFunc(in.Allocs, func(a *cluster.Allocation) bool { return a.Role.Beside() && !a.Terminal() })
}
