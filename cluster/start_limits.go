// This file has the rules of the group settings that limit when allocations start: ordered, the
// update strategy, parallelism and deadline.

package cluster

import (
	"math"
	"slices"
)

// UnblocksNextIndex reports whether the allocation of an ordered group is ready, so that the one with
// the next index may start. One that missed its healthy_deadline is ready once its probes and checks pass.
func (a *Allocation) UnblocksNextIndex() bool {
	switch {
	case !a.TasksReady():
		return a.RanToCompletion()
	case a.Health == HealthUnhealthy:
		g := a.Group()
		probed := slices.ContainsFunc(g.Tasks, func(t Task) bool { return t.ReadinessProbe != nil || t.StartupProbe != nil })
		return probed && !g.HasManualHealth() && len(a.failingServices()) == 0
	}
	return a.Health == HealthHealthy
}

// GroupDeadline returns the time at which the group's deadline passes, in unix nanoseconds by the
// servers' clock, or 0 if it has none. Each version of the job has its own. It accepts a nil group.
func (j *Job) GroupDeadline(g *TaskGroup) int64 {
	if g == nil || g.Deadline <= 0 || !j.allowsDeadline(g) {
		return 0
	}
	return j.SubmitTime + min(int64(g.Deadline), math.MaxInt64-max(j.SubmitTime, 0))
}

func (j *Job) allowsDeadline(g *TaskGroup) bool {
	return j.Type == JobTypeBatch || j.Type == JobTypeService && g.Pod
}

func (v *validator) updateStrategy(at Path, g *TaskGroup) {
	if g.updateStrategy() == "" {
		return
	}
	at = at.Field("update").Field("strategy")
	v.check(v.job.Type == JobTypeService, at, `strategy can only be used with "service" jobs; remove it`)
	v.check(g.Update.MaxParallel > 0, at, "strategy requires deployments; set max_parallel = 1")
	v.check(g.Update.Canary == 0, at, "a canary would run beside the old allocations; remove strategy or canary")
	v.check(!g.Recreates() || !g.Ordered, at, "an ordered group is updated one allocation at a time; remove ordered or strategy")
	v.warn(g.Update.MaxParallel > 1 && !g.Ordered, at, "the strategy decides how many allocations are updated at a time: max_parallel = %d has no effect", g.Update.MaxParallel)
}

func (v *validator) startLimits(at Path, g *TaskGroup) {
	v.updateStrategy(at, g)
	batch := v.job.Type == JobTypeBatch
	v.check(g.Parallelism >= 0, at.Field("parallelism"), "parallelism cannot be negative, got %d; 0 means no limit", g.Parallelism)
	v.check(g.Parallelism == 0 || batch, at.Field("parallelism"), `parallelism can only be used with "batch" jobs; remove it`)
	v.check(g.Deadline >= 0, at.Field("deadline"), "deadline cannot be negative, got %s; 0 means no limit", g.Deadline)
	v.check(g.Deadline == 0 || v.job.allowsDeadline(g), at.Field("deadline"),
		`deadline can only be used with "batch" jobs, or with pod = true in a "service" job; remove it`)
	if !g.Ordered {
		return
	}
	at = at.Field("ordered")
	if v.job.Type != JobTypeService {
		v.check(false, at, `ordered can only be used with "service" jobs; remove it`)
		return
	}
	if g.Update == nil || g.Update.MaxParallel == 0 {
		v.check(false, at, "ordered requires deployments; set max_parallel = 1 in the update block")
		return
	}
	v.check(g.Update.Canary == 0, at, "a canary would run beside the allocation with the same index; remove ordered or canary")
	v.warn(g.Update.MaxParallel > 1, at, "an ordered group is updated one allocation at a time: max_parallel = %d has no effect", g.Update.MaxParallel)
}
