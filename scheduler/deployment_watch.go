// This file watches a deployment's health and deadlines, and triggers its next step.

package scheduler

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Progress is the result of Watch.
type Progress struct {
	Deployment *cluster.Deployment // the deployment to store; nil if unchanged
	Stable     bool                // the deployment just succeeded, so its job version becomes stable
	Eval       *cluster.Evaluation // an evaluation to create, to continue or clean up; or nil
	Wake       time.Time           // when to call Watch again if nothing changes; zero: never
}

// Watch checks the input's deployment. Call it after any change to the deployment, its job or its
// allocations, and at Progress.Wake. It ends a deployment that has succeeded or failed, extends the
// deadline after progress, and requests an evaluation when the next step is possible.
//
// The input needs no Eval, but all else, because Watch tests a step by scheduling it. It
// does nothing without an active deployment, or if the job was stopped or changed, since that
// change's evaluation cancels the deployment. Repeated calls are harmless: no step is requested
// while an evaluation is pending.
func Watch(in Input) Progress {
	d := in.Deployment
	if d != nil && d.Active() && (in.Job == nil || in.Job.CreateIndex != d.JobCreateIndex) {
		// Its job was purged, so no evaluation sees it.
		return Progress{Deployment: withStatus(d, cluster.DeploymentCancelled, deploymentJobStopped)}
	}
	if d != nil && d.Active() && onlyScaledSince(d, &in) && !hasPendingEval(in) {
		// A progress update that was decided before the scaling has overwritten the carry-over.
		return Progress{Eval: deploymentEval(in)}
	}
	if d == nil || d.Status != cluster.DeploymentRunning || cancelReason(d, in.Job) != "" {
		return Progress{}
	}
	next := cloneDeployment(d)
	var result Progress
	complete, tried := true, []string(nil) // groups whose canaries are healthy
	for i := range in.Job.TaskGroups {
		name := in.Job.TaskGroups[i].Name
		part, member := d.TaskGroups[name]
		if !member {
			continue
		}
		c := countProgress(in.Allocs, d, name)
		if c.healthy >= part.DesiredTotal && !part.AwaitsPromotion() {
			complete = complete && !awaitsScaleDown(&in.Job.TaskGroups[i], in.Allocs)
			continue
		}
		complete = false
		if part.AwaitsPromotion() && in.Job.TaskGroups[i].Count == 0 {
			continue // the canaries return with the next scale-up
		}
		if c.certainToFail() {
			return failDeployment(in, next, deploymentUnhealthyFail)
		}
		if part.AwaitsPromotion() && c.canaries >= part.DesiredCanaries {
			tried = append(tried, name)
			continue // promotion has no deadline
		}
		if part.ProgressDeadline <= 0 {
			if c.unhealthy > 0 {
				return failDeployment(in, next, deploymentUnhealthyFail)
			}
			continue
		}
		deadline := c.deadline(d, part)
		if deadline.IsZero() {
			continue
		}
		if deadline.Before(in.WatchedSince) { // it passed during an outage, in which no progress was possible
			deadline = in.WatchedSince.Add(part.ProgressDeadline).Round(0)
		}
		if !in.Now.Before(deadline) {
			return failDeployment(in, next, deploymentPastDeadline)
		}
		if !deadline.Equal(part.RequireProgressBy) {
			part.RequireProgressBy = deadline
			next.TaskGroups[name] = part
			result.Deployment = next
		}
		if result.Wake.IsZero() || deadline.Before(result.Wake) {
			result.Wake = deadline
		}
	}
	if complete {
		return Progress{Deployment: withStatus(d, cluster.DeploymentSuccessful, deploymentSuccessful), Stable: true}
	}
	if len(tried) > 0 && canAutoPromote(d, tried) {
		result.Deployment = promote(next, in.Now, tried...)
		in.Deployment = result.Deployment
	}
	result.Eval = nextStep(in)
	return result
}

// canAutoPromote reports whether every group that awaits promotion has auto_promote and healthy
// canaries.
func canAutoPromote(d *cluster.Deployment, tried []string) bool {
	for name, part := range d.TaskGroups {
		if part.AwaitsPromotion() && !(part.AutoPromote && slices.Contains(tried, name)) {
			return false
		}
	}
	return true
}

// failDeployment marks the deployment as failed. It requests an evaluation to stop prestaged and
// surge allocations, including any being placed right now, which would otherwise hold capacity
// forever.
func failDeployment(in Input, d *cluster.Deployment, why string) Progress {
	progress := Progress{Deployment: withStatus(d, cluster.DeploymentFailed, why)}
	if hasPrestaged(in) || hasSurge(in) || hasPendingEval(in) {
		progress.Eval = deploymentEval(in)
	}
	return progress
}

// groupProgress counts a group's allocations in a deployment.
type groupProgress struct {
	healthy     int // running, healthy and in their own slot, including those from an earlier deployment of the version
	surge       int // healthy, but not yet in their own slot
	canaries    int // healthy, and awaiting promotion
	unhealthy   int // marked unhealthy, including those replaced since
	stuck       int // unhealthy but still running, so nothing replaces them
	failed      int // failed permanently on their node
	failedAgain int // failed, after replacing one that also failed in this deployment
	undecided   int // can still become healthy
	firstPlaced int64
	lastHealthy int64 // both in unix nanoseconds; 0 for none
}

func countProgress(allocs []*cluster.Allocation, d *cluster.Deployment, group string) groupProgress {
	var c groupProgress
	for _, a := range allocs {
		if a.TaskGroup != group {
			continue
		}
		completed := a.RanToCompletion()
		if a.DeploymentID != d.ID {
			if completed && ofVersion(d, a.Job) && !sharesSlot(allocs, a) || a.Health == cluster.HealthHealthy && ofVersion(d, a.Job) && countsAsRunning(a) && a.Role == cluster.RoleOrdinary {
				c.healthy++
			}
			continue
		}
		if c.firstPlaced == 0 || a.CreateTime < c.firstPlaced {
			c.firstPlaced = a.CreateTime
		}
		if completed {
			c.addCompleted(a, sharesSlot(allocs, a))
			continue
		}
		switch {
		case a.ServerTerminal() || a.ClientStatus == cluster.ClientLost:
		case a.ClientStatus == cluster.ClientFailed:
			c.failed++
			if reschedules := a.Details().Reschedules; len(reschedules) > 0 && reschedules[len(reschedules)-1].RescheduleTime >= d.CreateTime {
				c.failedAgain++
			}
		case a.Health == cluster.HealthUnknown, slices.ContainsFunc(a.TaskStates, func(t cluster.TaskState) bool { return t.Failed }):
			c.undecided++ // or about to fail, once its other tasks have stopped
		case a.Health == cluster.HealthUnhealthy && a.ClientStatus == cluster.ClientRunning:
			c.stuck++
		}
		switch a.Health {
		case cluster.HealthUnhealthy:
			c.unhealthy++
		case cluster.HealthHealthy:
			// A node's clock can be ahead, whereas the servers set ModifyTime.
			c.lastHealthy = max(c.lastHealthy, min(a.HealthTime, a.ModifyTime))
			if countsAsRunning(a) && a.Canary() {
				c.canaries++
			}
			if countsAsRunning(a) && a.Role != cluster.RoleOrdinary {
				c.surge++
			} else if countsAsRunning(a) {
				c.healthy++
			}
		}
	}
	return c
}

// addCompleted counts an allocation that ran to completion, which is as good as a healthy one.
func (p *groupProgress) addCompleted(a *cluster.Allocation, sharesSlot bool) {
	p.lastHealthy = max(p.lastHealthy, a.ModifyTime)
	if a.Canary() {
		p.canaries++
	}
	if sharesSlot {
		p.surge++
	} else {
		p.healthy++
	}
}

// certainToFail reports whether the group's deployment can no longer succeed: an allocation is
// running but unhealthy, one failed again after being rescheduled, or all started allocations have
// failed. A single failure beside healthy allocations can be due to a bad node, and is retried
// elsewhere.
func (p groupProgress) certainToFail() bool {
	return p.stuck > 0 || p.failedAgain > 0 || p.failed > 0 && p.healthy+p.surge+p.undecided == 0
}

// countsAsRunning reports whether the allocation is live. An unknown one counts only if it may not
// be replaced.
func countsAsRunning(a *cluster.Allocation) bool {
	return !a.Terminal() && (a.ClientStatus != cluster.ClientUnknown || !replaceableWhenUnknown(a.Group()))
}

// deadline returns when the next allocation must be healthy: the progress deadline after the latest
// one became healthy, or after the first placement. It never moves backward, and is zero until
// something is placed.
func (p groupProgress) deadline(d *cluster.Deployment, part cluster.DeploymentGroup) time.Time {
	deadline := part.RequireProgressBy
	if deadline.IsZero() && p.firstPlaced > 0 {
		deadline = time.Unix(0, max(d.CreateTime, p.firstPlaced)).Add(part.ProgressDeadline)
	}
	if p.lastHealthy > 0 {
		if extended := time.Unix(0, p.lastHealthy).Add(part.ProgressDeadline); extended.After(deadline) {
			deadline = extended
		}
	}
	return deadline
}

// nextStep returns an evaluation if scheduling would advance the deployment, or report a placement
// failure for the first time. It returns nil otherwise, or if an evaluation is pending.
func nextStep(in Input) *cluster.Evaluation {
	if hasPendingEval(in) {
		return nil
	}
	if !mayStep(in) {
		return nil
	}
	eval := deploymentEval(in)
	in.Eval = eval
	if plan := Schedule(in); len(plan.Stops)+len(plan.Places)+len(plan.Updates) > 0 || newlyBlocked(in, &plan) {
		return eval
	}
	return nil
}

// deploymentEval returns an evaluation of the job for its deployment.
func deploymentEval(in Input) *cluster.Evaluation {
	return &cluster.Evaluation{
		ID:             cluster.IDFrom(in.Seed, 0),
		Namespace:      in.Job.Namespace,
		Priority:       in.Job.Priority,
		Type:           in.Job.Type,
		TriggeredBy:    cluster.TriggerDeploymentWatcher,
		JobID:          in.Job.ID,
		JobModifyIndex: in.Job.JobModifyIndex,
		DeploymentID:   in.Deployment.ID,
		Status:         cluster.EvalPending,
	}
}

// newlyBlocked reports whether the plan has placement failures and no blocked evaluation exists
// yet.
func newlyBlocked(in Input, plan *Plan) bool {
	return len(plan.Eval.FailedTGAllocs) > 0 &&
		!slices.ContainsFunc(in.Evals, func(e *cluster.Evaluation) bool { return e.Status == cluster.EvalBlocked })
}

// hasPendingEval reports whether an evaluation of the job is ready to be scheduled.
func hasPendingEval(in Input) bool {
	return slices.ContainsFunc(in.Evals, func(e *cluster.Evaluation) bool {
		return e.Status == cluster.EvalPending && e.WaitUntil <= in.Now.UnixNano()
	})
}

// mayStep is a cheap check of whether a waiting replacement can proceed, or a group has old
// allocations left and budget for another step. Only then does nextStep compute a plan.
func mayStep(in Input) bool {
	if prestagedCanStart(in) || surgeCanTakeOver(in) {
		return true
	}
	budget, old := map[string]int{}, map[string]bool{}
	for name := range in.Deployment.TaskGroups {
		if g := in.Job.Group(name); g != nil && g.Ordered {
			return true // it also places and stops allocations step by step
		} else if g != nil && g.Recreates() {
			budget[name] = g.Count
		} else if g != nil && g.Update != nil {
			budget[name] = g.Update.MaxParallel
		}
	}
	for _, a := range in.Allocs {
		switch current := a.Job.Version == in.Job.Version && a.Job.CreateIndex == in.Job.CreateIndex; {
		case a.ServerTerminal() || a.ClientStatus == cluster.ClientLost || a.ClientStatus == cluster.ClientUnknown:
		case !current:
			old[a.TaskGroup] = true
		case a.ClientStatus == cluster.ClientFailed: // its retry can be the next step
		case a.Health != cluster.HealthHealthy && a.DeploymentID == in.Deployment.ID && !a.RanToCompletion():
			budget[a.TaskGroup]--
		}
	}
	for name := range old {
		if budget[name] > 0 {
			return true
		}
	}
	return false
}
