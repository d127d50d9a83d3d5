// This file applies the parallelism, the deadline and the failure limit of batch groups. The nodes fail
// the allocations that are still running at the deadline, so that works without servers.

package scheduler

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// limitParallelism moves the requests beyond the group's parallelism to held. An allocation that waits
// for its reschedule delay keeps its turn.
func (p *planner) limitParallelism(w *groupState) {
	if w.group.Parallelism <= 0 {
		return
	}
	free := w.group.Parallelism
	for i := range w.slots {
		a := w.slots[i].alloc
		if a == nil || p.done(a) {
			continue
		}
		if p.live(a) {
			free--
		} else if p.current(a) {
			if decision, _, _ := p.reschedule(a, reschedulePolicy(p.in.Job, w.group)); decision == rescheduleLater {
				free--
			}
		}
	}
	n := min(max(free, 0), len(w.requests))
	w.requests, w.held = w.requests[:n], w.requests[n:]
}

// deadline returns the time of the group's deadline, or the zero time if it has none. That of a
// periodic or parameterized job applies only to its children.
func (p *planner) deadline(g *cluster.TaskGroup) time.Time {
	at := p.in.Job.GroupDeadline(g)
	if at == 0 || p.in.Job.IsTemplate() {
		return time.Time{}
	}
	return time.Unix(0, at)
}

// closeSlotsAfterDeadline keeps a group whose deadline has passed from getting new allocations.
func (p *planner) closeSlotsAfterDeadline(w *groupState) {
	if at := p.deadline(w.group); at.IsZero() || at.After(p.in.Now) {
		return
	}
	for i := range w.slots {
		w.slots[i].open = false
	}
}

// limitDelays moves the group's follow-up evaluations that are due after its deadline to the deadline,
// so that the job ends then.
func (p *planner) limitDelays(w *groupState, delayed []followup) {
	at := p.deadline(w.group)
	for i := range delayed {
		if !at.IsZero() && delayed[i].at.After(at) {
			delayed[i].at = at
		}
	}
}

// finishDeadlines keeps an evaluation pending for the next deadline of a group that waits for capacity,
// which then ends the wait. It cancels that evaluation once it is not needed, because the job is not
// finished while it is pending.
func (p *planner) finishDeadlines() {
	var next int64
	for i := range p.groups {
		w := &p.groups[i]
		if at := p.deadline(w.group); len(w.unplaced) > 0 && at.After(p.in.Now) && (next == 0 || at.UnixNano() < next) {
			next = at.UnixNano()
		}
	}
	isNeeded := func(e *cluster.Evaluation) bool {
		return e.TriggeredBy == cluster.TriggerJobDeadline && e.WaitUntil == next
	}
	for _, e := range p.in.Evals {
		if e.TriggeredBy == cluster.TriggerJobDeadline && e.ID != p.in.Eval.ID && !isNeeded(e) {
			idle := *e
			idle.Status, idle.StatusDescription = cluster.EvalCanceled, "no longer waiting for the deadline"
			p.plan.Evals = append(p.plan.Evals, idle)
		}
	}
	if next != 0 && !p.dryRun && !slices.ContainsFunc(p.in.Evals, isNeeded) {
		eval := p.newEval(cluster.TriggerJobDeadline, cluster.EvalPending)
		eval.WaitUntil, eval.StatusDescription = next, "stops waiting for capacity at the group's deadline"
		p.plan.Evals = append(p.plan.Evals, eval)
	}
}

// stopAfterFailures stops the allocations of a group that has failed as a whole, and keeps it from getting
// new ones.
func (p *planner) stopAfterFailures(w *groupState) {
	if !p.in.Job.HasFailedAsWhole(w.group, p.in.Allocs) {
		return
	}
	for i := range w.slots {
		s := &w.slots[i]
		if s.open = false; s.alloc != nil && p.live(s.alloc) {
			p.stop(s.alloc, "the group has failed")
			s.alloc = nil
		}
	}
}
