// This file decides when the failures of pods fail their batch group.

package cluster

import "slices"

// FailurePolicy changes how the failures of a batch job's pods count. It requires pod = true.
type FailurePolicy struct {
	// PerIndex gives each index the reschedule attempts. The others continue when one has used them up.
	PerIndex bool `hcl:"per_index"`
	// MaxFailedIndexes fails the group once more indexes than this have failed permanently. It requires
	// per_index. By default, there is no limit.
	MaxFailedIndexes *int `hcl:"max_failed_indexes"`
	// Rules select an action by exit code. The first that matches a failed allocation applies.
	Rules []FailureRule `hcl:"rule,block"`
}

// FailureRule matches an allocation in which a task has exited with one of some codes other than 0.
type FailureRule struct {
	// Action is what happens: the group fails, the index is not rescheduled, or the failure counts as usual.
	Action string `hcl:"action,required" enum:"fail_group fail_index count"`
	// Task restricts the rule to one task.
	Task string `hcl:"task"`
	// ExitCodes are the codes that match.
	ExitCodes []int `hcl:"exit_codes,required"`
	// Invert makes all other codes match instead.
	Invert bool `hcl:"invert"`
}

// Values of FailureRule.Action.
const (
	FailureFailGroup = "fail_group"
	FailureFailIndex = "fail_index"
	FailureCount     = "count"
)

// FailureAction returns the action that the group's failure policy has for a failed allocation.
func (a *Allocation) FailureAction() string {
	if g := a.Group(); g != nil && g.FailurePolicy != nil {
		for _, rule := range g.FailurePolicy.Rules {
			if slices.ContainsFunc(a.TaskStates, rule.matches) {
				return rule.Action
			}
		}
	}
	return FailureCount
}

func (r FailureRule) matches(t TaskState) bool {
	const signalBase = 128 // as shells and Kubernetes report a signal
	for _, e := range slices.Backward(t.Events) {
		if e.Type == EventTerminated && e.Details != nil {
			code := e.Details.ExitCode
			if code == 0 && e.Details.Signal != 0 {
				code = signalBase + e.Details.Signal
			}
			return t.Failed && code != 0 && (r.Task == "" || r.Task == t.Name) && slices.Contains(r.ExitCodes, code) != r.Invert
		}
	}
	return false
}

// HasFailedAsWhole reports whether the failures of a batch job's pods have failed their group. The other pods
// are then stopped, and no further ones start. allocs are the job's.
func (j *Job) HasFailedAsWhole(g *TaskGroup, allocs []*Allocation) bool {
	if !g.Pod || j.Type != JobTypeBatch || g.ReschedulePolicy == nil {
		return false
	}
	exceeds := func(failures int) bool {
		return !g.ReschedulePolicy.Unlimited && failures > g.ReschedulePolicy.Attempts
	}
	failures, failedIndexes := 0, 0
	for _, a := range allocs {
		details := a.Details()
		if a.TaskGroup != g.Name || a.Job.CreateIndex != j.CreateIndex || a.Job.Version != j.Version || !details.NextAllocation.IsZero() {
			continue
		}
		failures += len(details.Reschedules)
		if a.ClientStatus != ClientFailed || a.FailedByDisk() || a.ServerTerminal() { // a forced reschedule stops it
			continue
		}
		action := a.FailureAction()
		if action == FailureFailGroup {
			return true
		}
		failures++
		failedIndexes += boolToInt(action == FailureFailIndex || exceeds(len(details.Reschedules)+1))
	}
	if p := g.FailurePolicy; p != nil && p.PerIndex {
		return p.MaxFailedIndexes != nil && failedIndexes > *p.MaxFailedIndexes
	}
	return exceeds(failures)
}

func (v *validator) failurePolicy(at Path, g *TaskGroup) {
	p := g.FailurePolicy
	if at = at.Field("failure_policy"); p == nil {
		return
	}
	v.check(g.Pod && v.job.Type == JobTypeBatch, at, `failure_policy requires pod = true in a "batch" job; set that, or remove the block`)
	v.check(p.MaxFailedIndexes == nil || p.PerIndex && *p.MaxFailedIndexes >= 0, at.Field("max_failed_indexes"),
		"max_failed_indexes requires per_index = true, and cannot be negative")
	for i, rule := range p.Rules {
		where := at.Index("rule", i)
		v.check(rule.Action != FailureFailIndex || p.PerIndex, where.Field("action"), "fail_index requires per_index = true; set that, or use fail_group")
		v.check(rule.Task == "" || g.Task(rule.Task) != nil, where.Field("task"), "the group has no task %s; correct the name", quote(rule.Task))
	}
}
