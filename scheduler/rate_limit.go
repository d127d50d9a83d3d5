package scheduler

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// This file rate limits what the cluster does automatically, per job and hour, so that no network
// fault, broken job or bug causes endless churn. Everything is counted from the state, so every
// leader gets the same result. User requests are never limited.

// rateLimitWindow is the period over which automatic actions are counted.
const rateLimitWindow = time.Hour

// isRecent reports whether a time, in Unix nanoseconds, is within rateLimitWindow. One far in the future
// is from a wrong clock, and would otherwise count for years.
func isRecent(nanos int64, now time.Time) bool {
	return now.Sub(time.Unix(0, nanos)).Abs() < rateLimitWindow
}

// maxAutoReverts limits a job's automatic rollbacks within rateLimitWindow.
const maxAutoReverts = 5

// countAutoReverts counts the automatic rollbacks among the deployments within rateLimitWindow.
func countAutoReverts(deployments []*cluster.Deployment, now time.Time) int {
	return lists.Count(deployments, func(d *cluster.Deployment) bool {
		return d.RollbackVersion() != nil && isRecent(d.ModifyTime, now)
	})
}

const (
	// evalBurst is the number of automatic evaluations of a job version that run without delay
	// within rateLimitWindow. evalBurstPerAlloc adds to it for each allocation, because a large job
	// takes more steps and loses more nodes. A new job version resets the count.
	evalBurst         = 100
	evalBurstPerAlloc = 10
	// throttledEvalInterval is the delay between further evaluations.
	throttledEvalInterval = 30 * time.Second
)

// automaticTriggers are the triggers of evaluations that the cluster creates by itself.
var automaticTriggers = []string{cluster.TriggerNodeUpdate, cluster.TriggerDeploymentWatcher, cluster.TriggerAllocFailure, cluster.TriggerMaxDisconnect, cluster.TriggerReconnect, cluster.TriggerPreemption}

func isAutomatic(eval *cluster.Evaluation) bool {
	return slices.Contains(automaticTriggers, eval.TriggeredBy) && eval.Reason() != cluster.StatusManualStep
}

// Throttle returns the time until which a pending evaluation is throttled, with the reason, or the
// zero time if it may run now. evals are all evaluations of its job. instances returns the job's
// allocation count, and is only called when needed.
func Throttle(eval *cluster.Evaluation, evals iter.Seq[*cluster.Evaluation], instances func() int, now time.Time) (at time.Time, why string) {
	if !isAutomatic(eval) {
		return time.Time{}, ""
	}
	planned, last := 0, int64(0)
	for e := range evals {
		if e.Status == cluster.EvalComplete && isAutomatic(e) && e.JobModifyIndex == eval.JobModifyIndex && isRecent(e.ModifyTime, now) {
			planned, last = planned+1, max(last, e.ModifyTime)
		}
	}
	at = time.Unix(0, last).Add(throttledEvalInterval)
	if planned < evalBurst || !at.After(now) || planned < evalBurst+evalBurstPerAlloc*instances() {
		return time.Time{}, ""
	}
	return at, fmt.Sprintf("throttled to one evaluation every %s: the job was evaluated automatically %d times within an hour", throttledEvalInterval, planned)
}

const (
	// lostReplacementBurst is how often within rateLimitWindow an allocation that was lost with its
	// node is replaced immediately.
	lostReplacementBurst = 10
	// lostReplacementDelay is the delay for further replacements.
	lostReplacementDelay = 2 * time.Minute
)

// isThrottled reports whether an empty slot stays empty for now, because its allocations were
// repeatedly lost with their nodes. It schedules a follow-up evaluation.
func (p *planner) isThrottled(s *slot) bool {
	lost := s.former
	if lost == nil || !isAutomatic(p.in.Eval) || p.in.Job.IsSystem() || p.reachable(lost) || !p.stopped[lost.ID] && lost.ClientStatus != cluster.ClientLost {
		return false
	}
	if followupID := lost.Details().FollowupEvalID; !followupID.IsZero() {
		// The follow-up of an unknown allocation is its disconnect timeout. That is cancelled once
		// the allocation is lost, so nothing may wait for it.
		return p.isEvalPending(followupID) && !p.isDisconnectTimeout(followupID)
	}
	moves := lists.Count(p.in.Allocs, func(a *cluster.Allocation) bool {
		return a.TaskGroup == lost.TaskGroup && a.Index == lost.Index && a.ClientStatus == cluster.ClientLost && isRecent(a.ModifyTime, p.in.Now)
	})
	if moves < lostReplacementBurst {
		return false
	}
	p.delayed = append(p.delayed, followup{lost.ID, p.in.Now.Add(lostReplacementDelay)})
	return true
}

// Surplus is a safety check. It describes a placement beyond what the job and its deployment allow,
// or returns "".
//
// Each slot (an index, or a node for system jobs) has one allocation and at most one replacement.
// Surge allocations are limited by the sum of max_parallel, canary and migrate's max_parallel, in
// any existing version. A plan that violates this is a scheduler bug, and is safer to discard.
func Surplus(in Input, plan *Plan) string {
	type place struct {
		group string
		index int32
		node  cluster.ID
	}
	at := func(group string, index int32, node cluster.ID) place {
		if in.Job.IsSystem() {
			return place{group: group, node: node}
		}
		return place{group: group, index: index}
	}
	if len(plan.Places) == 0 || in.Job == nil {
		return ""
	}
	gone := map[cluster.ID]bool{}
	for _, s := range plan.Stops {
		gone[s.ID] = true
	}
	for _, id := range plan.Unknown {
		gone[id] = true
	}
	settled := map[cluster.ID]bool{}
	for _, u := range plan.Updates {
		settled[u.ID] = u.Settled
	}
	exists, beside, allowed := map[place]int{}, map[string]int{}, map[string]int{}
	for _, a := range in.Allocs {
		if a.Terminal() || gone[a.ID] || a.ClientStatus == cluster.ClientUnknown {
			continue
		}
		exists[at(a.TaskGroup, a.Index, a.NodeID)]++
		if a.Role.Beside() && !settled[a.ID] {
			beside[a.TaskGroup]++
			allowed[a.TaskGroup] = max(allowed[a.TaskGroup], maxSurge(a.Group()))
		}
	}
	for i := range plan.Places {
		p := &plan.Places[i]
		g := in.Job.Group(p.TaskGroup)
		if g == nil || !in.Job.IsSystem() && int(p.Index) >= g.Count {
			return fmt.Sprintf("allocation %s, which the job does not need", cluster.AllocationName(in.Job.ID, p.TaskGroup, int(p.Index)))
		}
		key := at(p.TaskGroup, p.Index, p.NodeID)
		if exists[key]++; exists[key] > 2 {
			return fmt.Sprintf("allocation %s, which is a duplicate", cluster.AllocationName(in.Job.ID, p.TaskGroup, int(p.Index)))
		}
		if !p.Role.Beside() {
			continue
		}
		limit := max(allowed[p.TaskGroup], maxSurge(g))
		if beside[p.TaskGroup]++; beside[p.TaskGroup] > limit {
			return fmt.Sprintf("%d allocations of group %q alongside the old ones, where the limit is %d", beside[p.TaskGroup], p.TaskGroup, limit)
		}
	}
	return ""
}

// maxSurge returns the maximum number of surge allocations for the group.
func maxSurge(g *cluster.TaskGroup) int {
	n := migrateStrategy(g).MaxParallel
	if g.Update != nil {
		n += g.Update.MaxParallel + g.Update.Canary
	}
	return n
}
