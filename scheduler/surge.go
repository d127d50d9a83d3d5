package scheduler

import (
	"cmp"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// Where two instances may live side by side (cluster.TaskGroup.Overlap), or the job asks for canaries, the new one is placed beside the old one: it starts,
// becomes healthy, is found by its names, and only then is the old one stopped. So nobody who calls the service notices, also where it has one instance.
// Where there is no room for both, the old one goes first as everywhere else, see standby.go; canaries wait for room.
//
// What the new one is meanwhile stands with it as its role. It has a slot of its own beside the slot's: all that happens to the old one until then is
// decided as if nothing stood there, so that a canary never takes the place of an old instance that has failed, or whose node was lost.

// setSurge notes what runs beside the slot's instance. Of two the newer version does; the other is as good as any older instance and comes back, else nil.
func (s *slot) setSurge(a *cluster.Allocation) *cluster.Allocation {
	if s.surge != nil && (a.Job.Version < s.surge.Job.Version || a.Job.Version == s.surge.Job.Version && a.CreateIndex < s.surge.CreateIndex) {
		return a
	}
	before := s.surge
	s.surge = a
	return before
}

// isReplaced reports whether another has taken the allocation's place. What was placed to run beside it has not, for as long as that is its role.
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

// dropOutdatedSurge ends what runs beside an instance in a version that nobody wants any more. Where nothing else is left it is the slot's.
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

// decideSurge decides about what runs beside the slot's instance: it takes the place, or is stopped, or it waits. It reports whether there is more to decide
// about the slot.
func (p *planner) decideSurge(w *groupState, s *slot) bool {
	old, next := s.alloc, s.surge
	exists := old != nil && p.live(old)
	moves := exists && p.current(old) // off its node: no rollout decides about that
	awaits := !moves && next.Canary() && p.awaitsPromotion(w.group.Name)
	why := ""
	switch {
	case !p.reachable(next):
		why = "its node is unreachable"
	case p.drainingNode(next) != nil:
		why = drainReason(p.drainingNode(next))
	case w.phase == phaseFailed && !moves && (exists || awaits):
		why = "the deployment failed before it started"
	}
	if why != "" && (exists || awaits) {
		p.stop(next, why)
		s.surge = nil
		return true
	}
	switch {
	case awaits || w.phase == phaseHeld && exists && !moves:
		p.updateSurge(w, next)
		return true
	case exists && next.Health != cluster.HealthHealthy && !p.pastDrainDeadline(old):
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
	if update != (Update{ID: next.ID}) { // else its role stays until all servers know what that is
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

// releaseShared gives back the room that an instance has in common, now that it has its place for itself, with the one before where that is still ending.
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

// updateSurge gives the newest version to what runs beside an instance and can take it where it is.
func (p *planner) updateSurge(w *groupState, next *cluster.Allocation) {
	if !p.current(next) {
		p.plan.Updates = append(p.plan.Updates, Update{ID: next.ID, DeploymentID: p.rollout.id(w.group.Name)})
	}
}

// awaitsPromotion reports whether the group's canaries have not been promoted.
func (p *planner) awaitsPromotion(group string) bool {
	d := p.rollout.deployment
	return d != nil && d.Active() && d.TaskGroups[group].AwaitsPromotion()
}

// olderVersionAlloc is one of the group's instances in the version that runs while the newest one is tried; nil if there is none, or not all servers know what it
// means to be like another.
func (p *planner) olderVersionAlloc(w *groupState) (model *cluster.Allocation) {
	for i := range w.slots {
		s := &w.slots[i]
		a := cmp.Or(s.outgoing, s.alloc)
		if a == nil && s.open && s.former != nil && p.interrupted(w, s.former) {
			a = s.former // it comes back as it was
		}
		if p.in.Roles && a != nil && !p.current(a) && a.Job.CreateIndex == p.in.Job.CreateIndex &&
			(model == nil || p.live(a) && !p.live(model) || p.live(a) == p.live(model) && a.Job.Version > model.Job.Version) {
			model = a
		}
	}
	return model
}

// missingCanaries is how many more instances are to try the newest version of the group.
func (p *planner) missingCanaries(w *groupState) int {
	d := p.rollout.deployment
	if d.Status == cluster.DeploymentPaused || !p.in.Roles {
		return 0
	}
	missing := d.TaskGroups[w.group.Name].DesiredCanaries
	for i := range w.slots {
		s := &w.slots[i]
		if s.surge != nil && s.surge.Canary() || s.alloc != nil && s.alloc.Role == cluster.RoleFirst && p.current(s.alloc) || s.failedReplacement != nil {
			missing--
		}
	}
	return missing
}

// canaryRole is what a canary of the job is: where there is one instance on each node it takes the place of the old one.
func (p *planner) canaryRole() cluster.Role {
	if p.in.Job.OnEveryNode() {
		return cluster.RoleFirst
	}
	return cluster.RoleCanary
}

// wantedCanaries is how many instances try the newest version of the group first: none where nothing older runs that has to be replaced, and
// none on the way back.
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
	if p.in.Job.OnEveryNode() {
		return min((old*w.strategy.Canary+99)/100, w.strategy.MaxParallel, old)
	}
	return min(w.strategy.Canary, old)
}

// promotedBefore reports whether somebody has promoted what the newest version brings: it differs from that version in what changes in place, such as the count.
func (p *planner) promotedBefore(group string) bool {
	d := p.rollout.superseded
	if d == nil || !d.TaskGroups[group].Promoted {
		return false
	}
	return slices.ContainsFunc(p.in.Allocs, func(a *cluster.Allocation) bool {
		return a.TaskGroup == group && ofVersion(d, a.Job) && !p.destructive(a)
	})
}

// role is the part in which the instance is to be placed: RoleBeside where it may live beside the one that it takes the place of.
func (p *planner) role(a *placementRequest) cluster.Role {
	switch old := a.previous; {
	case !p.in.Roles:
	case a.role != cluster.RoleOrdinary:
		return a.role
	case a.keepVersion || a.like != nil || a.reason == "" || !p.live(old) || p.unknown(old) || old.ClientStatus != cluster.ClientRunning || old.Job.CreateIndex != a.job.CreateIndex:
	case updateStrategy(a.job, a.job.Group(old.TaskGroup)) == nil || a.job.Group(old.TaskGroup).Overlap() != "":
	case p.pastDrainDeadline(old):
	default:
		return cluster.RoleBeside
	}
	return cluster.RoleOrdinary
}

// surgeCanTakeOver reports whether something that runs beside an older instance need not wait any longer.
func surgeCanTakeOver(in Input) bool {
	return slices.ContainsFunc(in.Allocs, func(a *cluster.Allocation) bool {
		if a.Role == cluster.RoleOrdinary || a.Terminal() || a.Canary() && in.Deployment.TaskGroups[a.TaskGroup].AwaitsPromotion() {
			return false
		}
		return a.Health == cluster.HealthHealthy || !slices.ContainsFunc(in.Allocs, func(old *cluster.Allocation) bool {
			return old.ID == a.Details().PreviousAllocation && !old.Terminal()
		})
	})
}

// hasSurge reports whether anything runs beside an older instance.
func hasSurge(in Input) bool {
	return slices.ContainsFunc(in.Allocs, func(a *cluster.Allocation) bool { return a.Role.Beside() && !a.Terminal() })
}
