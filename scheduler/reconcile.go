package scheduler

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// slot is the place of one instance of a group: an index, or for jobs on every node a node.
type slot struct {
	index             int32
	node              int                 // position of the only node for it, -1 for any
	open              bool                // something may be placed here
	alloc             *cluster.Allocation // what takes the place: live, done, or failed and not yet replaced; nil if nothing does
	outgoing          *cluster.Allocation // the old one for which alloc stands by, nil if that takes the place as it is
	failedReplacement *cluster.Allocation // what stood by for alloc and failed, nil if nothing did
	former            *cluster.Allocation // the newest that was here, is gone and was not replaced
	displaced         *cluster.Allocation // what this plan stops for alloc, which ran beside it; nil if nothing
	surge             *cluster.Allocation // what runs beside alloc and is to take its place, see beside.go; nil if nothing does
}

// placementRequest is one instance to be placed.
type placementRequest struct {
	index       int32
	node        int          // as in slot
	job         *cluster.Job // the version it will run
	keepVersion bool         // which is that of previous
	previous    *cluster.Allocation
	reason      string // why previous is to be stopped once this is placed; "" if it is gone already
	reschedules []cluster.RescheduleEvent
	failed      *cluster.Allocation // what stood by for previous before; nil if nothing did
	role        cluster.Role        // of a canary
	like        *cluster.Allocation // whose version it will run, though it does not replace that; nil: none
}

// groupState is what a group needs.
type groupState struct {
	group        *cluster.TaskGroup
	strategy     *cluster.UpdateStrategy // nil: everything at once
	phase        phase
	slots        []slot
	prior        *cluster.Job // the newest older version that an allocation of the group runs or ran
	adopted      uint64       // when the newest was created of those that ran an older version and were changed in place
	placedBefore bool         // the newest version has been placed before
	changed      bool         // it changes in place what runs of an older one
	stopped      bool         // it stops some of that

	serving      *cluster.Allocation // caches planner.serving, if servingKnown
	servingKnown bool
	scaledAway   int // allocations of the serving version that this plan's scale-down stops

	requests []placementRequest // to be placed at once
	steps    []placementRequest // to be placed as the rollout allows, best first
	leaving  []placementRequest // to be placed as the drain of their nodes allows

	placed    int
	throttled int // places that stay empty for a while, see brake.go
	unplaced  []placementRequest
	tried     int // planner.freed when the first of unplaced was tried last
}

// reconcile decides what becomes of the groups of a job that is to run. All that is stopped for good is stopped
// first and leaves its room to any group.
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
	for i := range all {
		w := &all[i]
		p.updateUnmoved(w)
		p.queued[w.group.Name] = len(w.unplaced) + w.throttled
		p.updateProgress(w.group.Name, p.desiredTotal(w), w.placed > 0)
	}
	p.explain(all)
}

// retryUnplaced places what found no room before some other instance gave up its own.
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

// planGroup decides what becomes of one group after its survey.
func (p *planner) planGroup(w *groupState) {
	g := w.group
	if w.strategy != nil && p.rollout.mayStart() && p.needsDeployment(w) {
		p.joinDeployment(w)
	}
	w.phase = p.rollout.phase(g.Name)
	empty := 0
	for i := range w.slots {
		if s := &w.slots[i]; s.open && s.alloc == nil {
			empty++
		}
	}
	w.requests = make([]placementRequest, 0, empty)
	for i := range w.slots {
		p.decide(w, &w.slots[i])
	}
	before := len(p.plan.Places)
	p.place(w, w.requests)
	p.place(w, p.nextSteps(w, p.plan.Places[before:]))
	p.place(w, p.drainMoves(w))
	p.startRebalanceMoves(w)
}

// desiredTotal is how many healthy instances of the newest version end the group's rollout: for a system job one on each
// node that has one or gets one, but for old ones that must stay for now.
func (p *planner) desiredTotal(w *groupState) int {
	if !p.in.Job.OnEveryNode() {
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

// assignSlots sorts the group's allocations into slots and stops those that have none.
func (p *planner) assignSlots(w *groupState) {
	var place func(*cluster.Allocation) *slot
	if p.in.Job.OnEveryNode() {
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
		if p.in.Job.OnEveryNode() && p.unknown(a) && !p.reachable(a) {
			continue // its place is its node
		}
		ran := p.live(a)
		s := place(a)
		if ran && !p.current(a) && !p.unknown(a) {
			w.stopped = w.stopped || p.stopped[a.ID]
			w.changed = w.changed || !p.stopped[a.ID] && p.updatable(a)
		}
		if s == nil {
			continue
		}
		if a.Role.Beside() && p.prestagedFor(a) == nil {
			if !p.live(a) {
				continue // it never had the place
			}
			if a = s.setSurge(a); a == nil {
				continue
			}
		}
		switch {
		case p.prestagedFor(a) != nil:
			s.outgoing = a
		case p.stopped[a.ID] || a.ServerTerminal() || a.ClientStatus == cluster.ClientLost || p.yieldsSlot(a):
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
	for i := range w.slots {
		p.resolveOutgoing(&w.slots[i])
		p.dropOutdatedSurge(&w.slots[i])
	}
}

// stopDuplicate stops an allocation whose place another has.
func (p *planner) stopDuplicate(a *cluster.Allocation) {
	if p.live(a) {
		p.stop(a, "replaced by another allocation")
	}
}

// indexSlots makes a slot for each index and returns what finds an allocation's. One without a slot is stopped.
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
		if p.live(a) {
			if p.scaled() && p.servedBefore(p.rollout.deployment, a) {
				w.scaledAway++
			}
			p.stop(a, fmt.Sprint(scaledDown, w.group.Count))
		}
		return nil
	}
}

// needsRerun reports whether the allocation ended well under an older version of a batch job: the new version runs anew.
func (p *planner) needsRerun(a *cluster.Allocation) bool {
	return p.in.Job.RunsToEnd() && a.ClientStatus == cluster.ClientComplete && !p.current(a)
}

// nodeSlots makes a slot for each node that may run the group, and returns what finds an allocation's.
func (p *planner) nodeSlots(w *groupState) func(*cluster.Allocation) *slot {
	f, grants := p.filter(p.in.Job, w.group), newGrantAssigner(w.group, p.in.Config)
	at := make([]int32, len(p.nodes)) // position of the node's slot, -1: it has none
	for i := range p.nodes {
		n := p.nodes[i].Node
		at[i] = -1
		if w.group.Count > 0 && n.Alive() && f.covers(n) && f.failedConstraint(n) == "" {
			at[i] = int32(len(w.slots))
			w.slots = append(w.slots, slot{node: i, open: n.Ready() && f.rejects(n) == "" && p.volumeRejects(w.group, 0, n) == "" && grants.missing(n) == ""})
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

// better reports whether a deserves the slot rather than b: what runs or is done before what failed, the newest
// version, what is done or known to run, the one that the group's disconnect block chooses, the one that runs already,
// and then the older one.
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
		return a.CreateIndex > b.CreateIndex // of two that failed the newer one counts
	}
	return a.CreateIndex < b.CreateIndex
}

// done reports whether the instance has run to completion and needs nothing more.
func (p *planner) done(a *cluster.Allocation) bool {
	return p.in.Job.RunsToEnd() && a.ClientStatus == cluster.ClientComplete && p.current(a)
}

// exceededRunTime reports whether the lost instance has had all of its time: its node, wherever that is, ends it by itself, and it is not run anew.
func (p *planner) exceededRunTime(a *cluster.Allocation) bool {
	until := a.Until(a.CreateTime)
	return until != 0 && until <= p.in.Now.UnixNano() && p.current(a) && (p.stopped[a.ID] && !p.reachable(a) || a.ClientStatus == cluster.ClientLost)
}

// needsDeployment reports whether the newest version brings something that is to be followed: its first placement, whatever it stops,
// replaces or changes in place of what runs, or the rest of a rollout that it overtakes. What a wrong check does is no better for
// having needed no restart.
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
		if missing := s.alloc == nil || !p.live(s.alloc) && !p.done(s.alloc); missing {
			if s.open && !w.placedBefore {
				return true
			}
		} else if s.open && !p.current(s.alloc) && !p.updatable(s.alloc) {
			return true
		}
	}
	return false
}

// updatable reports whether the live allocation can take the newest version where it is.
func (p *planner) updatable(a *cluster.Allocation) bool {
	if p.destructive(a) {
		return false
	}
	f := p.filter(p.in.Job, p.in.Job.Group(a.TaskGroup))
	n := p.nodes[p.node(a.NodeID)].Node
	return f.covers(n) && f.failedConstraint(n) == ""
}

// decide says what a slot needs.
func (p *planner) decide(w *groupState, s *slot) {
	if s.outgoing != nil && !p.decidePrestaged(w, s) || s.surge != nil && !p.decideSurge(w, s) {
		return
	}
	a := s.alloc
	s.failedReplacement = p.failedReplacement(a)
	switch {
	case a == nil:
		p.fill(w, s)
	case p.revertsSlot(w, s):
	case p.unknown(a): // it keeps its place as it is
	case p.live(a) && p.decideDrain(w, s):
	case p.live(a) && p.current(a) && p.rollout.retried != nil && a.Health != cluster.HealthHealthy:
		p.plan.Updates = append(p.plan.Updates, Update{ID: a.ID, DeploymentID: p.rollout.id(w.group.Name)}) // its health is asked for anew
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
		if events, due := p.due(s.failedReplacement, reschedulePolicy(p.in.Job, w.group)); due && (p.in.Roles || w.phase != phaseHeld) {
			step.failed, step.reschedules = s.failedReplacement, events
			if w.phase == phaseHeld {
				step.role = p.canaryRole()
			}
			w.requests = append(w.requests, step)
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
		p.retry(w, s, p.destructive(a))
	default:
		w.requests = append(w.requests, placementRequest{index: s.index, node: s.node, job: p.in.Job, previous: a, reason: p.replacedBy()})
	}
}

func (p *planner) replacedBy() string {
	return fmt.Sprintf("replaced by version %d of the job", p.in.Job.Version)
}

// fill decides what comes into an empty slot. While a rollout is not over, an instance of the version before that
// was lost or stopped is replaced: by the newest version if it is its turn, else by its own.
func (p *planner) fill(w *groupState, s *slot) {
	if !s.open {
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
		if p.current(s.former) && s.former.Role == cluster.RoleFirst {
			next.role = cluster.RoleFirst
		}
		w.requests = append(w.requests, next)
	case w.phase == phaseHeld && !old: // more are wanted, and nobody has said that the newest version is good
		if next.like = p.olderVersionAlloc(w); next.like != nil {
			next.job, next.previous = next.like.Job, nil
		}
		w.requests = append(w.requests, next)
	case old:
		w.requests = append(w.requests, next.withPreviousVersion())
	case s.former == nil && w.prior == nil: // of a first version, which could harm nothing
		w.requests = append(w.requests, next)
	case s.former == nil: // as while it is held
		if next.like = p.olderVersionAlloc(w); next.like != nil {
			next.job = next.like.Job
			w.requests = append(w.requests, next)
		}
	case s.former != nil && p.current(s.former) && p.replaceableAfterFailure(s.former, w):
		w.requests = append(w.requests, next)
	}
}

// replaceableAfterFailure reports whether an instance of the newest version is replaced by the same although the version's rollout failed: it had become
// healthy, or ran before the rollout, which changed it in place. Where the group never ran in another version there is nothing to keep the
// failed one from: it is tried again as its policy says, and may find then what it missed. So is, until the rollout's time would have been
// over, one that took the place of an older: nothing else runs there.
func (p *planner) replaceableAfterFailure(a *cluster.Allocation, w *groupState) bool {
	d := p.rollout.deployment
	outside := a.CreateIndex < d.CreateIndex // not placed by the rollout
	if p.scaled() {
		outside = a.CreateIndex < p.rollout.since || a.DeploymentID.IsZero()
	}
	return w.prior == nil || a.Health == cluster.HealthHealthy || outside ||
		p.in.Now.Before(d.TaskGroups[w.group.Name].RequireProgressBy)
}

// interrupted reports whether an instance of an older version, which cannot be updated in place, is gone before its turn
// came. One that was stopped longer ago, by a version that wanted fewer, is not.
func (p *planner) interrupted(w *groupState, a *cluster.Allocation) bool {
	if p.current(a) || a.Job.CreateIndex != p.in.Job.CreateIndex || !p.destructive(a) {
		return false
	}
	return p.stopped[a.ID] || a.ClientStatus == cluster.ClientLost || p.unknown(a) || a.ServerTerminal() && a.AllocModifyIndex > p.versionIndex() ||
		w.prior != nil && a.Job.Version == w.prior.Version && a.CreateIndex >= w.adopted
}

// withPreviousVersion is the ask for an instance of the version of the previous one.
func (a placementRequest) withPreviousVersion() placementRequest {
	a.job, a.keepVersion, a.reschedules = a.previous.Job, true, a.previous.Details().Reschedules
	return a
}

// retry replaces a failed allocation as its policy says, by the version that it ran itself if keep is set.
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

// nextSteps are the steps that the rollout allows now, after the given placements. What is down already comes first, since
// it costs nobody an instance; what of it has to wait comes back as it was. Then come instances that do not run.
func (p *planner) nextSteps(w *groupState, placed []Placement) []placementRequest {
	rank := func(a placementRequest) int {
		switch {
		case a.reason == "":
			return 0
		case a.previous.ClientStatus != cluster.ClientRunning:
			return 1
		case p.drainingNode(a.previous) != nil:
			return 2 // it has to go anyway
		}
		return 3
	}
	slices.SortStableFunc(w.steps, func(a, b placementRequest) int { return rank(a) - rank(b) })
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
			if step.reason == "" && !p.in.Job.OnEveryNode() {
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

// updateBudget is how many more instances of the newest version may be begun while the group rolls, after the given placements.
func (p *planner) updateBudget(w *groupState, placed []Placement) int {
	budget := w.strategy.MaxParallel
	for i := range w.slots {
		a := w.slots[i].alloc
		if tried := w.slots[i].failedReplacement; tried != nil {
			a = tried
		} else if next := w.slots[i].surge; next != nil {
			a = next
		}
		switch {
		case a == nil || p.stopped[a.ID]:
		case !p.current(a):
			if p.live(a) && !p.unknown(a) && p.updatable(a) {
				budget-- // it has just joined the rollout, and is asked for its health anew
			}
		case a.Health == cluster.HealthHealthy:
		case a.DeploymentID != p.rollout.deployment.ID:
		case a.Health == cluster.HealthUnhealthy:
			return 0
		default:
			budget--
		}
	}
	for i := range placed {
		if !placed[i].KeepVersion && placed[i].Like.IsZero() {
			budget--
		}
	}
	return max(0, budget)
}
