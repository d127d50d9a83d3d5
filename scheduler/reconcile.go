// This file reconciles a group's allocations with its desired state: it decides what to keep,
// update, stop and place.

package scheduler

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// slot is the position of one allocation in a group: an index or, for system jobs, a node.
type slot struct {
	index int32
	node  int  // index of its only possible node, or -1 for any
	open  bool // an allocation may be placed in it
	// its allocation: live, completed, or failed and not yet replaced; nil if empty
	alloc             *cluster.Allocation
	outgoing          *cluster.Allocation // the old allocation for which alloc is prestaged, or nil
	failedReplacement *cluster.Allocation // a replacement for alloc that failed before taking over, or nil
	former            *cluster.Allocation // the newest former allocation that was not replaced
	// the allocation that this plan stops because alloc, its surge, takes over; or nil
	displaced *cluster.Allocation
	// the allocation that runs beside alloc and will replace it, or nil; see surge.go
	surge *cluster.Allocation
}

// placementRequest is one allocation to place.
type placementRequest struct {
	index       int32
	node        int          // as in slot
	job         *cluster.Job // the version to run
	keepVersion bool         // that version is the one of previous
	previous    *cluster.Allocation
	reason      string // the description for stopping previous once this is placed; "" if it has already stopped
	moveGain    string // what a rebalance improves, for display
	reschedules []cluster.RescheduleEvent
	failed      *cluster.Allocation // an earlier replacement for previous that failed, or nil
	role        cluster.Role        // set for a canary
	like        *cluster.Allocation // an allocation whose version to run without replacing it, or nil
}

// groupState is the reconciler's working state for one group.
type groupState struct {
	group        *cluster.TaskGroup
	strategy     *cluster.UpdateStrategy // nil: update all at once
	phase        phase
	slots        []slot
	prior        *cluster.Job // the newest older version that an allocation of the group has run
	adopted      uint64       // CreateIndex of the newest allocation that was updated in place from an older version
	placedBefore bool         // the newest version has been placed before
	changed      bool         // the plan updates older running allocations in place
	stopped      bool         // the plan stops older running allocations

	serving      *cluster.Allocation // caches planner.serving, if servingKnown
	servingKnown bool
	scaledAway   int // allocations of the serving version that this plan's scale-down stops

	// These are only for ordered groups; see ordered.go.
	excess       []*cluster.Allocation // beyond the count, and not yet exited
	scalingDown  bool                  // one of them is still running or stopping
	firstUnready int                   // the lowest index that is not ready, or not yet decided

	requests []placementRequest // to place immediately
	held     []placementRequest // to place as parallelism allows
	retries  []placementRequest // steps whose replacement failed, to repeat as max_parallel allows
	steps    []placementRequest // to place as the deployment allows, best first
	leaving  []placementRequest // to place as the drain of their nodes allows

	placed    int
	throttled int // slots that stay empty for now; see rate_limit.go
	unplaced  []placementRequest
	tried     int // planner.freed when the first of unplaced was last tried
}

// reconcile plans all groups of a job that should run. Permanent stops come first, so that any
// group can use the freed capacity.
func (p *planner) reconcile() {
	all := make([]groupState, len(p.in.Job.TaskGroups))
	p.groups = all
	for i := range all {
		g := &p.in.Job.TaskGroups[i]
		all[i] = groupState{group: g, strategy: updateStrategy(p.in.Job, g)}
		p.assignSlots(&all[i])
	}
	for i := range all {
		p.planGroup(&all[i])
	}
	p.retryUnplaced(all)
	p.preemptUnplaced(all)
	for i := range all {
		w := &all[i]
		p.updateUnmoved(w)
		p.queued[w.group.Name] = len(w.unplaced) + w.throttled
		p.updateProgress(w.group.Name, p.desiredTotal(w), w.placed > 0)
	}
	p.explain(all)
}

// retryUnplaced retries requests that failed before another allocation released capacity.
func (p *planner) retryUnplaced(all []groupState) {
	for placed := -1; placed != len(p.plan.Places); {
		placed = len(p.plan.Places)
		for i := range all {
			if requests := all[i].unplaced; len(requests) > 0 && p.freed > all[i].tried {
				all[i].unplaced = nil
				p.place(&all[i], requests)
			}
		}
	}
}

// planGroup plans one group after assignSlots.
func (p *planner) planGroup(w *groupState) {
	w.phase = p.enterRollout(w)
	p.closeSlotsAfterDeadline(w)
	p.stopAfterFailures(w)
	empty := 0
	for i := range w.slots {
		if s := &w.slots[i]; s.open && s.alloc == nil {
			empty++
		}
	}
	w.requests = make([]placementRequest, 0, empty)
	delayed := len(p.delayed)
	for i := range w.slots {
		p.decide(w, &w.slots[i])
		p.advanceOrder(w, &w.slots[i])
	}
	p.limitDelays(w, p.delayed[delayed:])
	p.limitParallelism(w)
	before := len(p.plan.Places)
	p.place(w, w.requests)
	p.place(w, p.nextRetries(w, p.plan.Places[before:]))
	p.place(w, p.nextSteps(w, p.plan.Places[before:]))
	p.placeDrainMoves(w)
	p.startRebalanceMoves(w)
}

// desiredTotal returns the number of healthy allocations of the newest version that completes the
// group's deployment. For a system job, that is one per node that has or gets an allocation, except
// for old ones that must stay for now.
func (p *planner) desiredTotal(w *groupState) int {
	if !p.in.Job.IsSystem() {
		return w.group.Count
	}
	counted := map[cluster.ID]bool{}
	for i := range w.slots {
		if a := cmp.Or(w.slots[i].alloc, w.slots[i].failedReplacement); a != nil && !p.stopped[a.ID] && (w.slots[i].open || p.current(a) || p.live(a) && p.updatable(a)) {
			counted[a.ID] = true
		}
	}
	total := len(counted)
	for i := range p.plan.Places {
		if place := &p.plan.Places[i]; place.TaskGroup == w.group.Name && !counted[place.Previous] {
			total++
		}
	}
	return total
}

// current reports whether the allocation runs the newest version of the job, or one that differs
// from it only by scaling that the deployment was carried over.
func (p *planner) current(a *cluster.Allocation) bool {
	return a.Job.CreateIndex == p.in.Job.CreateIndex &&
		(a.Job.Version == p.in.Job.Version || p.scaled() && a.Job.JobModifyIndex >= p.rollout.since)
}

// assignSlots sorts the group's allocations into slots, and stops those without one.
func (p *planner) assignSlots(w *groupState) {
	var place func(*cluster.Allocation) *slot
	if p.in.Job.IsSystem() {
		place = p.nodeSlots(w)
	} else {
		place = p.indexSlots(w)
	}
	p.withdrawPrestaged(w.group.Name)
	for _, a := range p.in.Allocs {
		if a.TaskGroup != w.group.Name {
			continue
		}
		if p.current(a) {
			w.placedBefore = true
			if a.CreateIndex < p.versionIndex() {
				w.adopted = max(w.adopted, a.CreateIndex)
			}
		} else if a.Job.CreateIndex == p.in.Job.CreateIndex && (w.prior == nil || a.Job.Version > w.prior.Version) {
			w.prior = a.Job
		}
		if p.in.Job.IsSystem() && p.unknown(a) && !p.reachable(a) {
			continue // its slot is its node
		}
		ran := p.live(a)
		s := place(a)
		if ran && !p.current(a) && !p.unknown(a) {
			w.stopped = w.stopped || p.stopped[a.ID]
			w.changed = w.changed || s != nil && !p.stopped[a.ID] && p.updatable(a)
		}
		if s == nil {
			continue
		}
		if a.Role.Beside() && p.prestagedFor(a) == nil && !p.takesSlotOnCompletion(a) {
			if !p.live(a) && !(p.done(a) && p.awaitsPromotion(w.group.Name)) {
				continue // it never had the slot
			}
			if a = s.setSurge(a); a == nil {
				continue
			}
		}
		switch {
		case p.prestagedFor(a) != nil:
			s.outgoing = a
		case p.stopped[a.ID] || a.ServerTerminal() || a.ClientStatus == cluster.ClientLost || p.yieldsSlot(a) || stoppedByNode(a):
			s.open = s.open && !p.lostWithoutReplacement(a) && !p.exceededRunTime(a)
			if !p.isReplaced(a) && (s.former == nil || a.CreateIndex >= s.former.CreateIndex) {
				s.former = a
			}
		case p.superseded(a):
		case s.alloc == nil:
			s.alloc = a
		case p.better(a, s.alloc):
			p.stopDuplicate(s.alloc)
			s.alloc = a
		default:
			p.stopDuplicate(a)
		}
	}
	p.scaleDownInOrder(w)
	for i := range w.slots {
		p.resolveOutgoing(&w.slots[i])
		p.dropOutdatedSurge(&w.slots[i])
	}
}

// stopDuplicate stops an allocation whose slot another one has.
func (p *planner) stopDuplicate(a *cluster.Allocation) {
	if p.live(a) {
		p.stop(a, "replaced by another allocation")
	}
}

// indexSlots creates a slot for each index, and returns a function that finds an allocation's slot.
// That function stops allocations without one.
func (p *planner) indexSlots(w *groupState) func(*cluster.Allocation) *slot {
	w.slots = make([]slot, w.group.Count)
	for i := range w.slots {
		w.slots[i] = slot{index: int32(i), node: -1, open: true}
	}
	return func(a *cluster.Allocation) *slot {
		if p.needsRerun(a) {
			return nil
		}
		if int(a.Index) < len(w.slots) {
			return &w.slots[a.Index]
		}
		if p.ordered(w) && a.Occupies() {
			w.excess = append(w.excess, a)
		} else if p.live(a) {
			p.stopExcess(w, a)
		}
		return nil
	}
}

// stopExcess stops a live allocation whose index is beyond the group's count.
func (p *planner) stopExcess(w *groupState, a *cluster.Allocation) {
	if p.scaled() && p.servedBefore(p.rollout.deployment, a) {
		w.scaledAway++
	}
	p.scaleDown(a, w.group.Count)
}

// needsRerun reports whether the allocation completed under an older version of a batch job, so
// that the new version runs again.
func (p *planner) needsRerun(a *cluster.Allocation) bool {
	return p.in.Job.IsBatch() && a.ClientStatus == cluster.ClientComplete && !p.current(a)
}

// nodeSlots creates a slot for each node that can run the group, and returns a function that finds
// an allocation's slot.
func (p *planner) nodeSlots(w *groupState) func(*cluster.Allocation) *slot {
	f, grants := p.filter(p.in.Job, w.group), newGrantAssigner(w.group, p.in.Config)
	at := make([]int32, len(p.nodes)) // index of the node's slot, or -1
	for i := range p.nodes {
		n := p.nodes[i].Node
		at[i] = -1
		if w.group.Count > 0 && n.Alive() && f.covers(n) && f.failedConstraint(n) == nil {
			at[i] = int32(len(w.slots))
			w.slots = append(w.slots, slot{node: i, open: n.Ready() && f.rejects(n) == nil && p.volumeRejects(w.group, 0, n) == nil && grants.missing(n) == nil})
		}
	}
	return func(a *cluster.Allocation) *slot {
		i := p.node(a.NodeID)
		if i >= 0 && at[i] >= 0 {
			return &w.slots[at[i]]
		}
		if p.live(a) {
			p.stop(a, "the node no longer meets the job's requirements")
		}
		return nil
	}
}

// better reports whether a should have the slot rather than b. In order, it prefers: live or
// completed over failed, the newest version, completed, not unknown, the disconnect block's choice,
// running, healthy, and finally the older allocation.
func (p *planner) better(a, b *cluster.Allocation) bool {
	d := p.in.Job.Group(a.TaskGroup).Disconnect
	for _, fact := range []func(*cluster.Allocation) bool{
		func(a *cluster.Allocation) bool { return p.live(a) || p.done(a) },
		p.current,
		p.done,
		func(a *cluster.Allocation) bool { return !p.unknown(a) },
		func(c *cluster.Allocation) bool {
			return d != nil && p.live(a) && p.live(b) && c == p.preferred(d, a, b)
		},
		func(a *cluster.Allocation) bool { return a.ClientStatus == cluster.ClientRunning },
		func(a *cluster.Allocation) bool { return a.Health == cluster.HealthHealthy },
	} {
		if fact(a) != fact(b) {
			return fact(a)
		}
	}
	if !p.live(a) {
		return a.CreateIndex > b.CreateIndex // of two failed allocations, the newer counts
	}
	return a.CreateIndex < b.CreateIndex
}

// done reports whether an allocation of the current version has completed its work.
func (p *planner) done(a *cluster.Allocation) bool {
	return a.ClientStatus == cluster.ClientComplete && p.current(a) && (p.in.Job.IsBatch() || a.RanToCompletion())
}

// exceededRunTime reports whether a lost allocation has used up its max_run_duration. Its node
// stops it independently, and it is not run again.
func (p *planner) exceededRunTime(a *cluster.Allocation) bool {
	until := a.RunDeadline(a.CreateTime)
	return until != 0 && until <= p.in.Now.UnixNano() && p.current(a) && (p.stopped[a.ID] && !p.reachable(a) || a.ClientStatus == cluster.ClientLost)
}

// needsDeployment reports whether the newest version needs a deployment for the group: for its
// first placement, for stopping, replacing or updating running allocations, or to finish a
// deployment that it supersedes. In-place updates count too, because a wrong health check does harm
// without a restart.
func (p *planner) needsDeployment(w *groupState) bool {
	if again := p.rollout.retried; again != nil {
		if _, part := again.TaskGroups[w.group.Name]; part {
			return true
		}
	}
	if w.changed || w.stopped && !w.placedBefore || p.rollout.supersedes(w.group.Name) && len(w.slots) > 0 {
		return true
	}
	for i := range w.slots {
		s := &w.slots[i]
		missing := s.alloc == nil || !p.live(s.alloc) && !p.done(s.alloc)
		if missing && s.open && !w.placedBefore {
			return true
		}
	}
	return p.replacesRunning(w)
}

// replacesRunning reports whether the group has a live allocation that is due for a destructive
// update.
func (p *planner) replacesRunning(w *groupState) bool {
	return slices.ContainsFunc(w.slots, func(s slot) bool {
		return s.open && s.alloc != nil && p.live(s.alloc) && !p.current(s.alloc) && !p.updatable(s.alloc)
	})
}

// updatable reports whether a live allocation can be updated in place to the newest version.
func (p *planner) updatable(a *cluster.Allocation) bool {
	if p.destructive(a) {
		return false
	}
	f := p.filter(p.in.Job, p.in.Job.Group(a.TaskGroup))
	n := p.nodes[p.node(a.NodeID)].Node
	return f.covers(n) && f.failedConstraint(n) == nil
}

// decide plans one slot.
func (p *planner) decide(w *groupState, s *slot) {
	if s.outgoing != nil && !p.decidePrestaged(w, s) || s.surge != nil && !p.decideSurge(w, s) {
		return
	}
	a := s.alloc
	s.failedReplacement = p.failedReplacement(a)
	switch {
	case p.holdsSlot(s):
	case a == nil:
		p.fill(w, s)
	case p.revertsSlot(w, s):
	case p.unknown(a): // it keeps its slot unchanged
	case p.live(a) && p.decideDrain(w, s):
	case p.live(a) && p.current(a) && p.rollout.retried != nil && a.Health != cluster.HealthHealthy:
		p.plan.Updates = append(p.plan.Updates, Update{ID: a.ID, DeploymentID: p.rollout.id(w.group.Name)}) // resets its health
	case p.in.Roles && p.live(a) && p.current(a) && a.Role != cluster.RoleOrdinary && !p.awaitsPromotion(w.group.Name):
		p.plan.Updates = append(p.plan.Updates, Update{ID: a.ID, Settled: true})
	case p.done(a) || p.live(a) && p.current(a):
	case p.live(a) && p.updatable(a):
		settled := p.in.Roles && a.Role != cluster.RoleOrdinary && !p.awaitsPromotion(w.group.Name)
		p.plan.Updates = append(p.plan.Updates, Update{ID: a.ID, DeploymentID: p.rollout.id(w.group.Name), Settled: settled})
	case p.live(a):
		if w.phase == phaseFailed || !s.open || s.surge != nil {
			return
		}
		step := placementRequest{index: s.index, node: s.node, job: p.in.Job, previous: a, reason: p.replacedBy()}
		if s.failedReplacement == nil {
			w.steps = append(w.steps, step)
			return
		}
		if p.isPaused(w) {
			return
		}
		if events, due := p.due(s.failedReplacement, reschedulePolicy(p.in.Job, w.group)); due && (p.in.Roles || w.phase != phaseHeld) {
			step.failed, step.reschedules = s.failedReplacement, events
			if w.phase == phaseHeld {
				step.role = p.canaryRole()
			}
			w.retries = append(w.retries, step)
		}
	case !s.open:
	case p.current(a) && p.rollout.retried != nil:
		w.requests = append(w.requests, placementRequest{index: s.index, node: s.node, job: p.in.Job, previous: a, reason: "replaced after it failed"})
	case p.current(a):
		if w.phase != phaseFailed || p.replaceableAfterFailure(a, w) {
			p.retry(w, s, false)
		}
	case w.phase == phaseFailed && a.Job.CreateIndex != p.in.Job.CreateIndex:
	case w.phase == phaseFailed || w.phase == phaseHeld:
		if !a.RanToCompletion() { // otherwise only the newest version runs it again
			p.retry(w, s, p.destructive(a))
		}
	default:
		w.requests = append(w.requests, placementRequest{index: s.index, node: s.node, job: p.in.Job, previous: a, reason: p.replacedBy()})
	}
}

func (p *planner) replacedBy() string {
	return fmt.Sprintf("replaced by version %d of the job", p.in.Job.Version)
}

// fill plans an empty slot. During a deployment, a lost or stopped allocation of the previous
// version is replaced with the newest version if the deployment allows that now, and otherwise with
// its own.
func (p *planner) fill(w *groupState, s *slot) {
	if !s.open || p.awaitsLowerIndex(w, s) {
		return
	}
	if p.isThrottled(s) {
		w.throttled++
		return
	}
	if p.addedByScaling(w, s) {
		p.scaleUp(w, s)
		return
	}
	next := placementRequest{index: s.index, node: s.node, job: p.in.Job, previous: s.former}
	if s.former != nil && p.current(s.former) {
		next.reschedules = s.former.Details().Reschedules
	}
	old := s.former != nil && p.interrupted(w, s.former)
	switch {
	case w.phase == phaseNone:
		w.requests = append(w.requests, next)
	case w.phase == phaseRolling && old:
		w.steps = append(w.steps, next)
	case w.phase == phaseRolling, w.phase == phaseHeld && w.prior == nil:
		w.requests = append(w.requests, next)
	case w.phase == phaseHeld && !old && s.former != nil && (p.current(s.former) || s.former.Job.CreateIndex == p.in.Job.CreateIndex && !p.destructive(s.former)):
		if p.current(s.former) && s.former.Role == cluster.RoleSystemCanary {
			next.role = cluster.RoleSystemCanary
		}
		w.requests = append(w.requests, next)
	case w.phase == phaseHeld && !old: // a scale-up while the newest version is not yet promoted
		if model := p.olderVersionAlloc(w); model != nil {
			next = p.withVersionOf(next, model)
		}
		w.requests = append(w.requests, next)
	case old:
		w.requests = append(w.requests, next.withPreviousVersion())
	case s.former == nil && w.prior == nil: // a first version has nothing to break
		w.requests = append(w.requests, next)
	case s.former == nil: // as in phaseHeld
		if model := p.olderVersionAlloc(w); model != nil {
			w.requests = append(w.requests, p.withVersionOf(next, model))
		}
	case s.former != nil && p.current(s.former) && p.replaceableAfterFailure(s.former, w):
		w.requests = append(w.requests, next)
	}
}

// replaceableAfterFailure reports whether an allocation of the newest version is replaced with that
// version although its deployment failed. That applies if the allocation had become healthy, or
// predates the deployment and was updated in place. It also applies if the group has never run
// another version, because there is nothing to protect and a retry can succeed. Finally it applies
// until the progress deadline to an allocation that replaced an older one, since nothing else runs
// in its slot, and without a deadline to one that survivesNodeLoss.
func (p *planner) replaceableAfterFailure(a *cluster.Allocation, w *groupState) bool {
	d := p.rollout.deployment
	outside := a.CreateIndex < d.CreateIndex // not placed by the deployment
	if p.scaled() {
		outside = a.CreateIndex < p.rollout.since || a.DeploymentID.IsZero()
	}
	return w.prior == nil || a.Health == cluster.HealthHealthy || outside || survivesNodeLoss(a) ||
		p.in.Now.Before(d.TaskGroups[w.group.Name].RequireProgressBy)
}

// interrupted reports whether an older allocation that needs a destructive update stopped before
// the deployment reached it. One that an earlier scale-down stopped does not count.
func (p *planner) interrupted(w *groupState, a *cluster.Allocation) bool {
	if p.current(a) || a.Job.CreateIndex != p.in.Job.CreateIndex || !p.destructive(a) {
		return false
	}
	return p.stopped[a.ID] || a.ClientStatus == cluster.ClientLost || p.unknown(a) || a.ServerTerminal() && a.AllocModifyIndex > p.versionIndex() ||
		w.prior != nil && a.Job.Version == w.prior.Version && a.CreateIndex >= w.adopted
}

// withPreviousVersion returns the request changed to run the previous allocation's version.
func (r placementRequest) withPreviousVersion() placementRequest {
	r.job, r.keepVersion, r.reschedules = r.previous.Job, true, r.previous.Details().Reschedules
	return r
}

// withVersionOf returns the request changed to run the model's older version, unless the next plan
// would update that in place anyway.
func (p *planner) withVersionOf(a placementRequest, model *cluster.Allocation) placementRequest {
	if p.node(model.NodeID) < 0 || !p.updatable(model) {
		a.job, a.like = model.Job, model
		if !model.Group().HasStableIndexes() { // otherwise the node must wait for the previous allocation
			a.previous = nil
		}
	}
	return a
}

// retry replaces a failed allocation according to its reschedule policy, with its own version if
// keep is set.
func (p *planner) retry(w *groupState, s *slot, keep bool) {
	a := s.alloc
	j, g := p.in.Job, w.group
	if keep {
		j, g = a.Job, a.Group()
	}
	if events, due := p.due(a, reschedulePolicy(j, g)); due {
		reason := "replaced after it failed"
		if a.ClientStatus == cluster.ClientComplete {
			reason = "replaced after it exited"
		}
		next := placementRequest{index: s.index, node: s.node, job: j, keepVersion: keep, previous: a, reason: reason, reschedules: events}
		if !keep && p.awaitsPromotion(w.group.Name) {
			next.role = a.Role
		}
		w.requests = append(w.requests, next)
	}
}

// nextSteps returns the rolling update steps that are allowed now, after the given placements.
// Slots that are already down come first, because they cost no availability; those that must wait
// are refilled with their old version. Allocations that are not running come next.
func (p *planner) nextSteps(w *groupState, placed []Placement) []placementRequest {
	rank := func(a placementRequest) int {
		switch {
		case a.reason == "":
			return 0
		case a.previous.ClientStatus != cluster.ClientRunning:
			return 1
		case p.drainingNode(a.previous) != nil:
			return 2 // it has to move anyway
		}
		return 3
	}
	slices.SortStableFunc(w.steps, func(a, b placementRequest) int { return rank(a) - rank(b) })
	if w.group.HasStableIndexes() {
		sortStepsInOrder(w.steps)
	}
	if w.group.IsStateful() {
		p.sortUnreadyFirst(w.steps)
	}
	allowed, canaries := len(w.steps), 0
	switch w.phase {
	case phaseRolling:
		allowed = min(allowed, p.updateBudget(w, placed))
	case phaseHeld:
		allowed, canaries = 0, p.missingCanaries(w)
	}
	steps := w.steps[:allowed:allowed]
	for _, step := range w.steps[allowed:] {
		if canaries > 0 {
			if step.reason == "" && !p.in.Job.IsSystem() {
				steps = append(steps, step.withPreviousVersion())
			}
			step.role = p.canaryRole()
			steps = append(steps, step)
			canaries--
		} else if step.reason == "" {
			steps = append(steps, step.withPreviousVersion())
		} else if n := p.drainingNode(step.previous); n != nil {
			kept := step.withPreviousVersion()
			kept.reason = drainReason(n)
			w.leaving = append(w.leaving, kept)
		}
	}
	return steps
}
