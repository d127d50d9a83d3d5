package scheduler

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Progress is what became of a deployment since it was last looked at.
type Progress struct {
	Deployment *cluster.Deployment // as it is to be stored; nil: unchanged
	Stable     bool                // the deployment just succeeded: its job version is to be marked stable
	Eval       *cluster.Evaluation // to be created because the rollout can go on, or left something behind; nil: nothing to do now
	Wake       time.Time           // when to look again if nothing changes before; zero: not at all
}

// Watch looks at the deployment of the input after anything about it, its job or its allocations changed, or at Progress.Wake.
// It ends a deployment that has succeeded or failed, extends the deadline of one that progresses, and asks for an
// evaluation when the next step may be taken. The input needs no Eval, but it
// does need the nodes: whether a step is possible is found by planning it. Without an active deployment there is no progress, nor
// for one whose job was stopped or changed: the evaluation of that change cancels it. Looking twice does no harm: no step is asked for while an
// evaluation is pending.
func Watch(in Input) Progress {
	d := in.Deployment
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
			continue // whoever promotes has all the time that he wants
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

// canAutoPromote reports whether the canaries of all groups that have some are healthy, and nobody needs to promote them.
func canAutoPromote(d *cluster.Deployment, tried []string) bool {
	for name, part := range d.TaskGroups {
		if part.AwaitsPromotion() && !(part.AutoPromote && slices.Contains(tried, name)) {
			return false
		}
	}
	return true
}

// failDeployment ends the deployment. What still stands by, or is being placed at this moment, is withdrawn by an evaluation: it would never have its
// turn, and keep its room.
func failDeployment(in Input, d *cluster.Deployment, why string) Progress {
	progress := Progress{Deployment: withStatus(d, cluster.DeploymentFailed, why)}
	if hasPrestaged(in) || hasSurge(in) || hasPendingEval(in) {
		progress.Eval = deploymentEval(in)
	}
	return progress
}

// groupProgress is how far a group of a deployment is.
type groupProgress struct {
	healthy     int // instances that run and are healthy, also those that an earlier deployment of the version brought, and have their places for themselves
	surge       int // healthy instances that have not got their places for themselves so far
	canaries    int // healthy instances that wait to be promoted
	unhealthy   int // instances that turned out unhealthy, also those replaced since
	stuck       int // of them those that run: nothing replaces them, and their health is decided
	failed      int // instances that have ended as failed for good where they were
	failedAgain int // of them those that took the place of one that had failed in the same way
	undecided   int // instances that may become healthy
	firstPlaced int64
	lastHealthy int64 // both in unix nanoseconds, 0: none
}

func countProgress(allocs []*cluster.Allocation, d *cluster.Deployment, group string) groupProgress {
	var c groupProgress
	for _, a := range allocs {
		if a.TaskGroup != group {
			continue
		}
		if a.DeploymentID != d.ID {
			if a.Health == cluster.HealthHealthy && ofVersion(d, a.Job) && countsAsRunning(a) && a.Role == cluster.RoleOrdinary {
				c.healthy++
			}
			continue
		}
		if c.firstPlaced == 0 || a.CreateTime < c.firstPlaced {
			c.firstPlaced = a.CreateTime
		}
		switch {
		case a.ServerTerminal() || a.ClientStatus == cluster.ClientLost:
		case a.ClientStatus == cluster.ClientFailed:
			c.failed++
			if reschedules := a.Details().Reschedules; len(reschedules) > 0 && reschedules[len(reschedules)-1].RescheduleTime >= d.CreateTime {
				c.failedAgain++
			}
		case a.Health == cluster.HealthUnknown, slices.ContainsFunc(a.TaskStates, func(t cluster.TaskState) bool { return t.Failed }):
			c.undecided++ // or about to have failed, when its other tasks have ended
		case a.Health == cluster.HealthUnhealthy && a.ClientStatus == cluster.ClientRunning:
			c.stuck++
		}
		switch a.Health {
		case cluster.HealthUnhealthy:
			c.unhealthy++
		case cluster.HealthHealthy:
			// A node's clock may be ahead: the servers stamped the report.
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

// certainToFail reports whether it is certain that the group's rollout fails, however long it may still take: an instance runs and has been found
// ill, which nothing changes; one has failed for good, was tried again and has failed as before; or all that was begun has failed. An instance
// that failed beside healthy ones may have met a bad node, and is tried elsewhere.
func (c groupProgress) certainToFail() bool {
	return c.stuck > 0 || c.failedAgain > 0 || c.failed > 0 && c.healthy+c.surge+c.undecided == 0
}

// countsAsRunning reports whether the instance counts as one that runs: also an unknown one, if nothing may take its place.
func countsAsRunning(a *cluster.Allocation) bool {
	return !a.Terminal() && (a.ClientStatus != cluster.ClientUnknown || !replaceableWhenUnknown(a.Group()))
}

// deadline is when the next instance must be healthy: the progress deadline after the newest one became so, or after the
// first one was placed. It never moves backward; zero while nothing is placed.
func (c groupProgress) deadline(d *cluster.Deployment, part cluster.DeploymentGroup) time.Time {
	deadline := part.RequireProgressBy
	if deadline.IsZero() && c.firstPlaced > 0 {
		deadline = time.Unix(0, max(d.CreateTime, c.firstPlaced)).Add(part.ProgressDeadline)
	}
	if c.lastHealthy > 0 {
		if extended := time.Unix(0, c.lastHealthy).Add(part.ProgressDeadline); extended.After(deadline) {
			deadline = extended
		}
	}
	return deadline
}

// nextStep is an evaluation of the job if that would move the rollout, or say for the first time why it cannot go on; nil if
// not, or if one is pending anyway.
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

// deploymentEval is an evaluation of the job for its deployment.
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

// newlyBlocked reports whether the plan says why something waits for room, and no evaluation does so far.
func newlyBlocked(in Input, plan *Plan) bool {
	return len(plan.Eval.FailedTGAllocs) > 0 &&
		!slices.ContainsFunc(in.Evals, func(e *cluster.Evaluation) bool { return e.Status == cluster.EvalBlocked })
}

// hasPendingEval reports whether an evaluation of the job is about to be planned.
func hasPendingEval(in Input) bool {
	return slices.ContainsFunc(in.Evals, func(e *cluster.Evaluation) bool {
		return e.Status == cluster.EvalPending && e.WaitUntil <= in.Now.UnixNano()
	})
}

// mayStep is a quick look whether in some group an old instance is left and another step is allowed, or what was placed may go on: only
// then a whole plan is tried.
func mayStep(in Input) bool {
	if prestagedCanStart(in) || surgeCanTakeOver(in) {
		return true
	}
	budget, old := map[string]int{}, map[string]bool{}
	for name := range in.Deployment.TaskGroups {
		if g := in.Job.Group(name); g != nil && g.Update != nil {
			budget[name] = g.Update.MaxParallel
		}
	}
	for _, a := range in.Allocs {
		switch current := a.Job.Version == in.Job.Version && a.Job.CreateIndex == in.Job.CreateIndex; {
		case a.ServerTerminal() || a.ClientStatus == cluster.ClientLost || a.ClientStatus == cluster.ClientUnknown:
		case !current:
			old[a.TaskGroup] = true
		case a.Health != cluster.HealthHealthy && a.DeploymentID == in.Deployment.ID:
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
