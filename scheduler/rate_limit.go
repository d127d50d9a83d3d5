package scheduler

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Brakes bound what the cluster does by itself, for each job and hour, so that no fault of a network, a job or our own makes it work for ever. All is
// counted from the state: every leader finds the same. What a person asks for always passes.

// rateLimitWindow is the time within which is counted.
const rateLimitWindow = time.Hour

// maxAutoReverts is how often a job goes back by itself within rateLimitWindow.
const maxAutoReverts = 5

// countAutoReverts counts how often the job of the deployments has gone back by itself within rateLimitWindow.
func countAutoReverts(deployments []*cluster.Deployment, now time.Time) int {
	n := 0
	for _, d := range deployments {
		if d.WentBackTo() != nil && now.Sub(time.Unix(0, d.ModifyTime)) < rateLimitWindow {
			n++
		}
	}
	return n
}

const (
	// evalBurst is how many evaluations of its own the cluster plans for a version of a job within rateLimitWindow without a pause, and evalBurstPerAlloc how many
	// more for each instance: a large job has more steps to take, and more nodes to lose. Whoever changes the job may have all of them again.
	evalBurst         = 100
	evalBurstPerAlloc = 10
	// throttledEvalInterval is between two further ones.
	throttledEvalInterval = 30 * time.Second
)

// userSteeredDescription is what an evaluation says of itself that the cluster made for somebody, though its trigger is one of the cluster's own.
const userSteeredDescription = "somebody steered the deployment"

// automaticTriggers are those of evaluations that the cluster makes by itself.
var automaticTriggers = []string{cluster.TriggerNodeUpdate, cluster.TriggerDeploymentWatcher, cluster.TriggerAllocFailure, cluster.TriggerMaxDisconnect, cluster.TriggerReconnect}

func isAutomatic(eval *cluster.Evaluation) bool {
	return slices.Contains(automaticTriggers, eval.TriggeredBy) && eval.StatusDescription != userSteeredDescription
}

// Brake is when a pending evaluation may be planned, and why not before; the zero time if at once. Evals are all of its job, and instances says how many
// that has; it is asked only if it matters.
func Brake(eval *cluster.Evaluation, evals iter.Seq[*cluster.Evaluation], instances func() int, now time.Time) (at time.Time, why string) {
	if !isAutomatic(eval) {
		return time.Time{}, ""
	}
	planned, last := 0, int64(0)
	for e := range evals {
		if e.Status == cluster.EvalComplete && isAutomatic(e) && e.JobModifyIndex == eval.JobModifyIndex && now.Sub(time.Unix(0, e.ModifyTime)) < rateLimitWindow {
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
	// lostReplacementBurst is how often within rateLimitWindow an instance that was lost with its node is replaced at once.
	lostReplacementBurst = 10
	// lostReplacementDelay is how long the next one waits.
	lostReplacementDelay = 2 * time.Minute
)

// isThrottled reports whether the empty place stays so for a while: what was there was lost with one node after the other. It is noted when the time is over.
func (p *planner) isThrottled(s *slot) bool {
	lost := s.former
	if lost == nil || !isAutomatic(p.in.Eval) || p.in.Job.OnEveryNode() || p.reachable(lost) || !p.stopped[lost.ID] && lost.ClientStatus != cluster.ClientLost {
		return false
	}
	if followupID := lost.Details().FollowupEvalID; !followupID.IsZero() {
		return p.isEvalPending(followupID)
	}
	moves := 0
	for _, a := range p.in.Allocs {
		if a.TaskGroup == lost.TaskGroup && a.Index == lost.Index && a.ClientStatus == cluster.ClientLost && p.in.Now.Sub(time.Unix(0, a.ModifyTime)) < rateLimitWindow {
			moves++
		}
	}
	if moves < lostReplacementBurst {
		return false
	}
	p.delayed = append(p.delayed, followup{lost.ID, p.in.Now.Add(lostReplacementDelay)})
	return true
}

// Surplus says of what a plan would place more than is wanted and the rollout allows, "" if of nothing. Each place of a group, an index or for jobs on
// every node a node, has one instance and at most one more that is to take its place; and no more of these run beside the older ones than
// max_parallel, canary and the max_parallel of migrate say together, in any version that is there. A plan for which that does not hold is a mistake of
// ours, and does less harm if it is not carried out.
func Surplus(in Input, plan *Plan) string {
	type place struct {
		group string
		index int32
		node  cluster.ID
	}
	at := func(group string, index int32, node cluster.ID) place {
		if in.Job.OnEveryNode() {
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
		if g == nil || !in.Job.OnEveryNode() && int(p.Index) >= g.Count {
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

// maxSurge is how many instances of the group may run beside others whose places they are to take.
func maxSurge(g *cluster.TaskGroup) int {
	n := migrateStrategy(g).MaxParallel
	if g.Update != nil {
		n += g.Update.MaxParallel + g.Update.Canary
	}
	return n
}
