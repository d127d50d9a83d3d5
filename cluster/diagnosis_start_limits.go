// This file diagnoses the allocations that ordered, parallelism, deadline or a failure limit hold back.

package cluster

import (
	"fmt"
	"slices"
)

// startLimitCause returns a function that gives the cause for a slot that the group's settings hold
// back, and nil for other slots.
func (di *DiagnosisInput) startLimitCause(g *TaskGroup, slots []*allocSlot) func(*allocSlot) *Cause {
	if at := di.Job.GroupDeadline(g); at != 0 && at <= di.Now.UnixNano() {
		return func(w *allocSlot) *Cause { return di.deadlineCause(g, w.newest, at) }
	}
	if di.Job.HasFailedAsWhole(g, di.Allocs) {
		return func(w *allocSlot) *Cause { return di.failureLimitCause(g, w.newest) }
	}
	after, text := -1, ""
	switch {
	case g.Ordered && !di.hasDeployed(g):
		after = slices.IndexFunc(slots, func(w *allocSlot) bool { return w.newest == nil || !w.newest.UnblocksNextIndex() })
		if after >= 0 {
			text = fmt.Sprintf("the allocation starts once %s is healthy, because the group is ordered", AllocationName(di.Job.ID, g.Name, after))
		}
	case g.Parallelism > 0:
		running := 0
		for _, w := range slots {
			running += boolToInt(w.newest != nil && (!w.newest.Terminal() || di.awaitsReschedule(w.newest)))
		}
		if running >= g.Parallelism {
			text = fmt.Sprintf("the allocation starts once another has finished, because the group has parallelism = %d", g.Parallelism)
		}
	}
	return func(w *allocSlot) *Cause {
		if text == "" || w.newest != nil || w.index <= after {
			return nil
		}
		return &Cause{Code: CauseQueued, Waits: true, TaskGroup: g.Name, Since: di.Job.SubmitTime, Text: text}
	}
}

// awaitsReschedule reports whether an evaluation will replace the allocation after a delay.
func (di *DiagnosisInput) awaitsReschedule(a *Allocation) bool {
	id := a.Details().FollowupEvalID
	return !id.IsZero() && slices.ContainsFunc(di.Evals, func(e *Evaluation) bool { return e.ID == id && !e.Done() })
}

// hasDeployed reports whether the newest version has been deployed. Every index has then had an
// allocation, and replacements do not wait for each other.
func (di *DiagnosisInput) hasDeployed(g *TaskGroup) bool {
	return slices.ContainsFunc(di.Deployments, func(d *Deployment) bool {
		_, member := d.TaskGroups[g.Name]
		return d.JobCreateIndex == di.Job.CreateIndex && d.JobVersion == di.Job.Version && (!member || d.Status == DeploymentSuccessful)
	})
}

// deadlineCause returns the cause for a slot of a group whose deadline passed at the given time. It
// returns nil if the slot's allocation a, which can be nil, completed or failed permanently before.
func (di *DiagnosisInput) deadlineCause(g *TaskGroup, a *Allocation, at int64) *Cause {
	const remedy = "raise the group's deadline or its parallelism, and run the job again"
	c := &Cause{Code: CauseDeadlineExceeded, TaskGroup: g.Name, Since: at,
		Text:     fmt.Sprintf("group %q did not finish within its deadline of %s, so no more allocations are started", g.Name, g.Deadline),
		Remedies: []Remedy{{"", di.advice(remedy, remedy, "raise activeDeadlineSeconds or parallelism in the manifest, and apply it again")}}}
	if a == nil {
		return c
	}
	if a.ClientStatus == ClientComplete || a.ClientStatus == ClientFailed && a.ModifyTime < at && a.Details().FollowupEvalID.IsZero() {
		return nil
	}
	c.AllocID, c.NodeID, c.NodeName = a.ID, a.NodeID, a.NodeName
	return c
}

// failureLimitCause returns the cause for a slot of a group that has failed as a whole. It returns nil if the
// slot's allocation a, which can be nil, has completed or failed by itself.
func (di *DiagnosisInput) failureLimitCause(g *TaskGroup, a *Allocation) *Cause {
	if a != nil && a.ClientStatus.Terminal() && !a.ServerTerminal() {
		return nil
	}
	why := fmt.Sprintf("has failed more often than its limit of %d allows", g.ReschedulePolicy.Attempts)
	if g.FailurePolicy != nil {
		why = "has failed according to its failure policy"
	}
	const remedy = "fix the failure or raise the reschedule attempts, and run the job again"
	return &Cause{Code: CauseTaskFailed, TaskGroup: g.Name, Since: di.Job.SubmitTime,
		Text:     fmt.Sprintf("group %q %s, so its other allocations do not run", g.Name, why),
		Remedies: []Remedy{{"", di.advice(remedy, remedy, "fix the failure or raise backoffLimit in the manifest, and apply it again")}}}
}
