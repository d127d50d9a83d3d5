package scheduler

import (
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
)

// This file handles scaling during a deployment.
//
// Scaling creates a job version, but must not advance a deployment that is failed, paused or
// waiting for promotion. Such a deployment is carried over to the scaled version: its JobVersion
// and JobModifyIndex follow the job, while JobSpecModifyIndex keeps naming the version that it
// started with. All versions from that one on count as the current version.

// carriedNote follows the cause in the description of a failed deployment that was carried over.
const carriedNote = " (before the job was scaled)"

// onlyScaledSince reports whether the job has newer versions than the deployment's, all of which
// were created by scaling.
func onlyScaledSince(d *cluster.Deployment, in *Input) bool {
	j := in.Job
	if j == nil || j.Stop || j.CreateIndex != d.JobCreateIndex || j.Version <= d.JobVersion {
		return false
	}
	scalings := uint64(0)
	for _, events := range in.ScalingEvents {
		for _, e := range events {
			if e.CreateIndex > d.JobModifyIndex && e.Count != nil && *e.Count != e.PreviousCount {
				scalings++
			}
		}
	}
	return scalings == j.Version-d.JobVersion
}

// carryOver moves the job's newest deployment to the scaled version, if it holds a rollout back.
// An active deployment keeps its ID. A failed one is immutable, so the scaled version gets a copy.
func (p *planner) carryOver() {
	d, j := p.in.Deployment, p.in.Job
	if d == nil || !onlyScaledSince(d, &p.in) || !p.holdsBack(d) {
		return
	}
	next := cloneDeployment(d)
	next.JobVersion, next.JobModifyIndex = j.Version, j.ModifyIndex
	if !d.Active() {
		next.ID, next.CreateIndex = p.newID(), 0
		next.StatusDescription = carriedDescription(d.StatusDescription)
	}
	for name, part := range next.TaskGroups {
		g := j.Group(name)
		if g == nil || j.IsSystem() || part.DesiredTotal == g.Count {
			continue
		}
		part.DesiredTotal = g.Count
		if part.AwaitsPromotion() {
			// Keep one canary at count 0, or scaling down would amount to a promotion.
			part.DesiredCanaries = min(part.DesiredCanaries, max(g.Count, 1))
		}
		if d.Active() {
			part = resetDeadline(part, p.in.Now)
		}
		next.TaskGroups[name] = part
	}
	p.in.Deployment, p.rollout.changed = next, true
}

// carriedDescription adds carriedNote once. A remark about auto_revert stays at the end, where
// releases up to 0.3.0 parse it.
func carriedDescription(description string) string {
	cause, _, _ := strings.Cut(description, " - ")
	return strings.TrimSuffix(cause, carriedNote) + carriedNote + description[len(cause):]
}

// holdsBack reports whether a new deployment would override the decision that d stands for. That
// is not so if d failed by itself and there is no older version to scale, as after a scale-up that
// found no capacity.
func (p *planner) holdsBack(d *cluster.Deployment) bool {
	if d.Status != cluster.DeploymentFailed {
		return d.Status == cluster.DeploymentPaused || d.Active() && p.needsPromotion(d)
	}
	return d.Reason() == cluster.StatusFailedByUser || d.RollbackVersion() != nil ||
		slices.ContainsFunc(p.in.Job.TaskGroups, func(g cluster.TaskGroup) bool { return p.lastServing(d, g.Name) != nil })
}

// needsPromotion reports whether d waits for a manual promotion, or has canaries in a group that is
// or was scaled to zero. Other deployments with auto_promote restart like rolling ones: released
// CLIs follow them to their end, and lose track of a deployment whose version changes.
func (p *planner) needsPromotion(d *cluster.Deployment) bool {
	for name, part := range d.TaskGroups {
		g := p.in.Job.Group(name)
		if part.AwaitsPromotion() && (!part.AutoPromote || part.DesiredTotal == 0 || g != nil && g.Count == 0) {
			return true
		}
	}
	return false
}

// olderVersion reports whether the allocation's version is older than the one that d rolls out, and
// cannot be updated to it in place.
func (p *planner) olderVersion(d *cluster.Deployment, a *cluster.Allocation) bool {
	return a.Job.CreateIndex == d.JobCreateIndex && a.Job.JobModifyIndex < d.JobSpecModifyIndex &&
		!a.Role.Beside() && p.in.Job.Group(a.TaskGroup) != nil && p.destructive(a)
}

// stoppedBefore reports whether the allocation was stopped before d's version was submitted.
func stoppedBefore(d *cluster.Deployment, a *cluster.Allocation) bool {
	return a.ServerTerminal() && a.AllocModifyIndex <= d.JobSpecModifyIndex
}

// servedBefore reports whether the allocation runs an older version than d rolls out, or did so
// during the rollout and was not replaced.
func (p *planner) servedBefore(d *cluster.Deployment, a *cluster.Allocation) bool {
	if stoppedBefore(d, a) || !p.olderVersion(d, a) {
		return false
	}
	// Its canary looks like a replacement once the canary has been garbage collected.
	return !a.Terminal() || !p.isReplaced(a) || a.Transition().ScaleDown
}

// LastServing returns the group's newest allocation of the version that d was to replace, or nil.
// A scale-up copies its version, so it must not be garbage collected. allocs are the job's.
func LastServing(d *cluster.Deployment, j *cluster.Job, allocs []*cluster.Allocation, group string) *cluster.Allocation {
	p := planner{in: Input{Job: j, Allocs: allocs}, destructiveCache: map[filterKey]bool{}}
	return p.lastServing(d, group)
}

func (p *planner) lastServing(d *cluster.Deployment, group string) (last *cluster.Allocation) {
	for _, a := range p.in.Allocs {
		if a.TaskGroup == group && (last == nil || a.CreateIndex > last.CreateIndex) && p.servedBefore(d, a) {
			last = a
		}
	}
	if last == nil {
		return p.lastReplaced(d, group)
	}
	return last
}

// lastReplaced returns the newest allocation that d replaced in the group. If that was unhealthy
// too, it returns the nearest predecessor that was not. The result is nil if there is none, or if
// d's version has a healthy allocation and so is the serving version itself.
func (p *planner) lastReplaced(d *cluster.Deployment, group string) (last *cluster.Allocation) {
	byID := map[cluster.ID]*cluster.Allocation{}
	for _, a := range p.in.Allocs {
		if a.TaskGroup != group || a.Job.CreateIndex != d.JobCreateIndex {
			continue
		}
		if a.Job.JobModifyIndex >= d.JobSpecModifyIndex && a.Health == cluster.HealthHealthy && a.ClientStatus != cluster.ClientFailed {
			return nil
		}
		if !p.olderVersion(d, a) {
			continue
		}
		byID[a.ID] = a
		if !stoppedBefore(d, a) && (last == nil || a.CreateIndex > last.CreateIndex) {
			last = a
		}
	}
	for last != nil && last.Health == cluster.HealthUnhealthy {
		last = byID[last.Details().PreviousAllocation]
	}
	return last
}

// scaled reports whether the deployment was carried over to the job's newest version.
func (p *planner) scaled() bool { return p.rollout.since != 0 }

// versionIndex is the Raft index at which the current version was submitted, ignoring scaling that
// the deployment was carried over.
func (p *planner) versionIndex() uint64 {
	if p.scaled() {
		return p.rollout.since
	}
	return p.in.Job.JobModifyIndex
}

// addedByScaling reports whether the empty slot was added while the group's rollout is held back.
func (p *planner) addedByScaling(w *groupState, s *slot) bool {
	switch a := s.former; {
	case !p.scaled() || w.phase != phaseHeld && w.phase != phaseFailed:
		return false
	case a == nil:
		return true
	case !p.current(a) && !p.destructive(a): // had it been running, it would have been updated in place
		return true
	default: // marking a stopped allocation as lost changes its index
		return a.ServerTerminal() && !p.stopped[a.ID] && a.AllocModifyIndex < p.in.Job.JobModifyIndex
	}
}

// scaleUp fills the slot with the serving version: the older one, if there is one.
func (p *planner) scaleUp(w *groupState, s *slot) {
	next := placementRequest{index: s.index, node: s.node, job: p.in.Job, previous: s.former}
	if old := p.serving(w); old != nil {
		if !p.in.Roles {
			w.throttled++ // an older server cannot place a version other than the newest
			return
		}
		next = p.withVersionOf(next, old)
	}
	w.requests = append(w.requests, next)
}

// serving returns an allocation of the group's older, serving version, or nil.
func (p *planner) serving(w *groupState) *cluster.Allocation {
	if !w.servingKnown {
		w.servingKnown = true
		if w.serving = p.olderVersionAlloc(w); w.serving == nil {
			w.serving = p.lastServing(p.rollout.deployment, w.group.Name)
		}
	}
	return w.serving
}

// revertsSlot puts the serving version into a slot whose allocation of a failed or paused version
// does not serve, so that a scaled group has its full count. Scaling down stops the highest indexes
// and a rollout starts at the lowest, so only the broken allocations would remain otherwise.
func (p *planner) revertsSlot(w *groupState, s *slot) bool {
	a := s.alloc
	paused := w.phase == phaseHeld && !p.awaitsPromotion(w.group.Name)
	if !p.scaled() || w.phase != phaseFailed && !paused || !p.in.Roles || !s.open || !p.current(a) || p.unknown(a) || p.done(a) {
		return false
	}
	switch {
	case p.live(a) && (a.Health == cluster.HealthHealthy || a.DeploymentID.IsZero()):
		return false
	case a.Health == cluster.HealthHealthy, paused && p.live(a) && a.Health == cluster.HealthUnknown:
		// It will be rescheduled, or can still become healthy. Only a serving allocation that this
		// plan stops takes its slot.
		if w.scaledAway == 0 {
			return false
		}
	}
	old := p.serving(w)
	if old == nil || !p.destructive(old) {
		return false
	}
	w.scaledAway = max(w.scaledAway-1, 0)
	w.requests = append(w.requests, placementRequest{index: s.index, node: s.node, job: old.Job, like: old, previous: a,
		reason: "replaced by the serving version after scaling"})
	return true
}

// renumber updates the live allocations of the current version to its newest number, in place.
// They keep their deployment and their health.
func (p *planner) renumber() {
	if !p.scaled() {
		return
	}
	updated := make(map[cluster.ID]bool, len(p.plan.Updates))
	for _, u := range p.plan.Updates {
		updated[u.ID] = true
	}
	for _, a := range p.in.Allocs {
		if p.live(a) && !p.unknown(a) && p.current(a) && a.Job.Version != p.in.Job.Version && !updated[a.ID] {
			p.plan.Updates = append(p.plan.Updates, Update{ID: a.ID})
		}
	}
}
