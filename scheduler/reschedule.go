// This file applies the reschedule policy to failed allocations.

package scheduler

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// keptReschedules is the minimum number of reschedule events that an allocation keeps. A policy
// with more attempts keeps more.
const keptReschedules = 5

// rescheduleDecision is the outcome for a failed allocation.
type rescheduleDecision uint8

const (
	rescheduleNever rescheduleDecision = iota // it is not replaced, and keeps its slot
	rescheduleLater                           // it is replaced after the delay
	rescheduleNow                             // it is replaced immediately
)

// reschedulePolicy returns the group's reschedule policy. System jobs cannot set one, and get the
// service default, so that a broken allocation is retried with backoff. Failed sysbatch allocations
// are never rescheduled.
func reschedulePolicy(j *cluster.Job, g *cluster.TaskGroup) *cluster.ReschedulePolicy {
	if g.ReschedulePolicy != nil {
		return g.ReschedulePolicy
	}
	switch j.Type {
	case cluster.JobTypeSystem:
		return cluster.DefaultGroup(&cluster.Job{Type: cluster.JobTypeService}).ReschedulePolicy
	case cluster.JobTypeSysBatch:
		return &cluster.ReschedulePolicy{}
	}
	return cluster.DefaultGroup(j).ReschedulePolicy
}

// nextDelay returns the delay between an allocation's failure and its replacement, or false if it
// is not replaced.
func nextDelay(policy *cluster.ReschedulePolicy, failed time.Time, events []cluster.RescheduleEvent) (time.Duration, bool) {
	if !policy.Unlimited {
		recent := lists.Count(events, func(e cluster.RescheduleEvent) bool {
			return failed.Sub(time.Unix(0, e.RescheduleTime)).Abs() < policy.Interval
		})
		if recent >= policy.Attempts {
			return 0, false
		}
	}
	n := len(events)
	if n == 0 || policy.DelayFunction == "constant" {
		return policy.Delay, true
	}
	last := time.Duration(events[n-1].Delay)
	delay := 2 * last
	if policy.DelayFunction == "fibonacci" {
		delay = last
		// A drop in the delay restarted the series, so earlier delays do not count.
		if n > 1 && events[n-2].Delay <= events[n-1].Delay {
			delay += time.Duration(events[n-2].Delay)
		}
	}
	if policy.MaxDelay > 0 && delay >= policy.MaxDelay {
		if failed.Sub(time.Unix(0, events[n-1].RescheduleTime)) > policy.MaxDelay {
			return policy.Delay, true
		}
		return policy.MaxDelay, true
	}
	return delay, true
}

// reschedule decides when a failed allocation is replaced, and returns the delay. at only matters
// for rescheduleLater. Only the servers' clock is used, so a node's wrong clock has no effect.
func (p *planner) reschedule(a *cluster.Allocation, policy *cluster.ReschedulePolicy) (v rescheduleDecision, at time.Time, delay time.Duration) {
	failed := time.Unix(0, min(a.ModifyTime, p.in.Now.UnixNano())) // the leader's clock may have been ahead
	details := a.Details()
	delay, again := nextDelay(policy, failed, details.Reschedules)
	if !again || a.FailureAction() == cluster.FailureFailIndex {
		return rescheduleNever, time.Time{}, 0
	}
	if id := details.FollowupEvalID; !id.IsZero() {
		if p.isEvalPending(id) {
			return rescheduleLater, time.Time{}, delay
		}
		return rescheduleNow, time.Time{}, delay
	}
	at = failed.Add(delay)
	if at.After(p.in.Now) {
		return rescheduleLater, at, delay
	}
	return rescheduleNow, at, delay
}

// due reports whether a failed allocation should be replaced now, and returns the replacement's
// reschedule history. If it is due later, a follow-up evaluation is requested.
func (p *planner) due(a *cluster.Allocation, policy *cluster.ReschedulePolicy) ([]cluster.RescheduleEvent, bool) {
	v, at, delay := p.reschedule(a, policy)
	if v == rescheduleLater && a.Details().FollowupEvalID.IsZero() {
		p.delayed = append(p.delayed, followup{a.ID, at})
	}
	if v != rescheduleNow {
		return nil, false
	}
	return p.rescheduleHistory(a, policy, delay), true
}

// rescheduleHistory returns the history for the replacement of a failed allocation.
func (p *planner) rescheduleHistory(a *cluster.Allocation, policy *cluster.ReschedulePolicy, delay time.Duration) []cluster.RescheduleEvent {
	events := a.Details().Reschedules
	if over := len(events) + 1 - max(keptReschedules, policy.Attempts); over > 0 {
		events = events[over:]
	}
	return append(slices.Clone(events), cluster.RescheduleEvent{
		RescheduleTime: p.in.Now.UnixNano(), PrevAllocID: a.ID, PrevNodeID: a.NodeID, Delay: int64(delay),
	})
}

// followups creates the follow-up evaluations for the allocations. Those due within a second of
// each other share one, at the latest of their times.
func (p *planner) followups(all []followup, trigger, description string) {
	slices.SortStableFunc(all, func(a, b followup) int { return a.at.Compare(b.at) })
	for i := 0; i < len(all); {
		eval := p.newEval(trigger, cluster.EvalPending)
		eval.StatusDescription = description
		first := all[i].at
		for ; i < len(all) && all[i].at.Sub(first) <= time.Second; i++ {
			eval.WaitUntil = all[i].at.UnixNano()
			p.plan.Waits = append(p.plan.Waits, Wait{ID: all[i].id, FollowupEvalID: eval.ID})
		}
		p.plan.Evals = append(p.plan.Evals, eval)
	}
}

// followup is an allocation and the time of its follow-up evaluation.
type followup struct {
	id cluster.ID
	at time.Time
}
