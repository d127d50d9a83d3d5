// This file limits a rolling update to max_parallel allocations at a time.

package scheduler

import (
	"cmp"

	"github.com/cluster/cluster/cluster"
)

// updateBudget returns how many more slots the rolling update may start on, after the given
// placements. A failed replacement reserves one for its retry, and an unhealthy allocation stops
// the update.
func (p *planner) updateBudget(w *groupState, placed []Placement) int {
	if p.holdsUpdate(w) || len(w.steps) > 0 && p.costsAvailability(w, w.steps[0].previous) {
		return 0
	}
	budget := w.strategy.MaxParallel - p.countUpdating(w, placed)
	for i := range w.slots {
		s := &w.slots[i]
		a := cmp.Or(s.failedReplacement, s.surge, s.alloc)
		if p.isUpdating(a) && p.current(a) && a.Health == cluster.HealthUnhealthy {
			return 0
		}
		if s.failedReplacement != nil && !p.stopped[a.ID] && a.DeploymentID == p.rollout.deployment.ID {
			budget--
		}
	}
	return max(0, budget)
}

// nextRetries returns the retries of failed replacements that are allowed now, after the given
// placements. A retry can stop the old allocation like any other step, and more than max_parallel
// can be due, because that limit does not apply to canaries.
func (p *planner) nextRetries(w *groupState, placed []Placement) []placementRequest {
	if w.phase != phaseRolling || len(w.retries) == 0 {
		return w.retries
	}
	if p.costsAvailability(w, w.retries[0].previous) {
		return nil
	}
	allowed := max(0, w.strategy.MaxParallel-p.countUpdating(w, placed))
	return w.retries[:min(allowed, len(w.retries))]
}

// countUpdating counts the slots whose update is in progress, including the given placements.
func (p *planner) countUpdating(w *groupState, placed []Placement) int {
	n := 0
	for i := range w.slots {
		if s := &w.slots[i]; p.isUpdating(cmp.Or(s.surge, s.alloc)) {
			n++
		}
	}
	for i := range placed {
		if !placed[i].KeepVersion && placed[i].Like.IsZero() {
			n++
		}
	}
	return n
}

// isUpdating reports whether the deployment waits for the allocation to become healthy. It accepts
// nil.
func (p *planner) isUpdating(a *cluster.Allocation) bool {
	switch {
	case a == nil || p.stopped[a.ID]:
		return false
	case !p.current(a): // an in-place update adds it to the deployment, and resets its health
		return p.live(a) && !p.unknown(a) && p.updatable(a)
	}
	return a.Health != cluster.HealthHealthy && !p.done(a) && a.DeploymentID == p.rollout.deployment.ID
}
