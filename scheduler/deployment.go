// This file creates and advances the deployment (rolling update) of a job version.

package scheduler

import (
	"maps"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Deployment status descriptions.
const (
	deploymentSuccessful     = "Deployment completed successfully"
	deploymentRunning        = "Deployment is running"
	deploymentNeedsPromotion = "Deployment is running but requires manual promotion"
	deploymentAutoPromotes   = "Deployment is running pending automatic promotion"
	deploymentNewerVersion   = "Cancelled due to newer version of job"
	deploymentJobStopped     = "Cancelled because job is stopped"
	deploymentPastDeadline   = "Failed due to progress deadline"
	deploymentUnhealthyFail  = "Failed due to unhealthy allocations"
)

// rollout tracks the deployment of the version being scheduled.
type rollout struct {
	deployment *cluster.Deployment // a copy; nil if there is none
	superseded *cluster.Deployment // the deployment of an older version that this plan cancels, or nil
	created    bool                // created by this plan
	changed    bool
	retried    *cluster.Deployment // the failed deployment of this version if the job was resubmitted since, or nil
	since      uint64              // JobSpecModifyIndex of a deployment that was carried over, else 0
}

// mayStart reports whether this plan may create a deployment for the version: there is none, or it
// ended without failing. A system job's deployment can end while some nodes are ineligible.
func (r *rollout) mayStart() bool {
	d := r.deployment
	return d == nil || r.created || r.retried != nil || d.Status == cluster.DeploymentSuccessful || d.Status == cluster.DeploymentCancelled
}

// resubmitted returns the version's deployment if it failed before the job was submitted again. The
// cause may be fixed by now, and the user expects another attempt.
func resubmitted(d *cluster.Deployment, eval *cluster.Evaluation) *cluster.Deployment {
	if d != nil && d.Status == cluster.DeploymentFailed && eval != nil && eval.TriggeredBy == cluster.TriggerJobRegister && eval.CreateIndex > d.ModifyIndex {
		return d
	}
	return nil
}

// phase is what a group's deployment currently allows.
type phase uint8

const (
	phaseNone    phase = iota // no active deployment: the newest version can be placed anywhere
	phaseRolling              // a rolling update, max_parallel at a time
	phaseHeld                 // waiting for a user: canaries are not promoted, or it is paused
	phaseFailed               // it failed: the newest version gets no further slots
)

// phase returns the phase of the group's deployment. A group that is not part of the deployment had
// no changes.
func (r *rollout) phase(group string) phase {
	if r.deployment == nil {
		return phaseNone
	}
	part, member := r.deployment.TaskGroups[group]
	if !member {
		return phaseNone
	}
	switch r.deployment.Status {
	case cluster.DeploymentRunning:
		if part.AwaitsPromotion() {
			return phaseHeld
		}
		return phaseRolling
	case cluster.DeploymentPaused:
		return phaseHeld
	case cluster.DeploymentFailed:
		return phaseFailed
	}
	return phaseNone
}

// supersedes reports whether the group was part of a deployment that this plan cancels for the
// newest version.
func (r *rollout) supersedes(group string) bool {
	if r.superseded == nil {
		return false
	}
	_, part := r.superseded.TaskGroups[group]
	return part
}

// isActive reports whether the group's deployment is running or paused.
func (r *rollout) isActive(group string) bool {
	phase := r.phase(group)
	return phase == phaseRolling || phase == phaseHeld
}

// id returns the deployment ID for the group's new allocations, or zero.
func (r *rollout) id(group string) cluster.ID {
	if !r.isActive(group) {
		return cluster.ID{}
	}
	return r.deployment.ID
}

// updateStrategy returns the group's rolling update strategy, or nil if all allocations can change
// at once.
func updateStrategy(j *cluster.Job, g *cluster.TaskGroup) *cluster.UpdateStrategy {
	if j.IsBatch() || g.Update == nil || g.Update.MaxParallel <= 0 {
		return nil
	}
	strategy := *g.Update
	switch {
	case g.HasStableIndexes():
		strategy.MaxParallel = 1
	case g.Recreates():
		strategy.MaxParallel = max(g.Count, 1)
	default:
		return g.Update
	}
	return &strategy
}

// ofVersion reports whether the deployment is for exactly that job version.
func ofVersion(d *cluster.Deployment, j *cluster.Job) bool {
	return j != nil && d.JobVersion == j.Version && d.JobCreateIndex == j.CreateIndex
}

func cloneDeployment(d *cluster.Deployment) *cluster.Deployment {
	next := *d
	next.TaskGroups = maps.Clone(d.TaskGroups)
	return &next
}

// describeRollout returns the status description of a running deployment.
func describeRollout(d *cluster.Deployment) string {
	description := deploymentRunning
	for _, part := range d.TaskGroups {
		if part.AwaitsPromotion() && !part.AutoPromote {
			return deploymentNeedsPromotion
		} else if part.AwaitsPromotion() {
			description = deploymentAutoPromotes
		}
	}
	return description
}

// promote returns the deployment with the groups' canaries promoted, and their progress deadlines
// reset.
func promote(d *cluster.Deployment, now time.Time, groups ...string) *cluster.Deployment {
	next := cloneDeployment(d)
	for _, name := range groups {
		part := next.TaskGroups[name]
		part.Promoted = true
		next.TaskGroups[name] = resetDeadline(part, now)
	}
	next.StatusDescription = describeRollout(next)
	return next
}

// cancelReason returns why an active deployment must be canceled given the job's current state, or
// "".
func cancelReason(d *cluster.Deployment, j *cluster.Job) string {
	switch {
	case !d.Active():
		return ""
	case j == nil || j.Stop:
		return deploymentJobStopped
	case !ofVersion(d, j):
		return deploymentNewerVersion
	}
	return ""
}

// withStatus returns a copy of the deployment with a new status.
func withStatus(d *cluster.Deployment, status, description string) *cluster.Deployment {
	next := cloneDeployment(d)
	next.Status, next.StatusDescription = status, description
	return next
}

func (p *planner) cancelOutdated() {
	d := p.in.Deployment
	if d == nil {
		return
	}
	if reason := cancelReason(d, p.in.Job); reason != "" {
		cancelled := withStatus(d, cluster.DeploymentCancelled, reason)
		p.plan.Deployments = append(p.plan.Deployments, *cancelled)
		switch {
		case ofVersion(d, p.in.Job):
			p.rollout.deployment = cancelled
		case p.in.Job != nil && d.JobCreateIndex == p.in.Job.CreateIndex:
			p.rollout.superseded = d
		}
	}
}

// enterRollout adds the group to the version's deployment if it needs one, and returns its phase.
func (p *planner) enterRollout(w *groupState) phase {
	switch {
	case w.strategy == nil:
	case p.rollout.mayStart():
		if p.needsDeployment(w) {
			p.ensureDeployment()
			p.joinDeployment(w)
		}
	case p.rollout.phase(w.group.Name) == phaseNone && p.replacesRunning(w):
		// The deployment started without the group, as when all its nodes were ineligible.
		if !p.rollout.deployment.Active() {
			return phaseFailed
		}
		p.joinDeployment(w)
	}
	return p.rollout.phase(w.group.Name)
}

// ensureDeployment creates a deployment for the version, unless this plan already has.
func (p *planner) ensureDeployment() {
	if p.rollout.created {
		return
	}
	j := p.in.Job
	p.rollout.deployment = &cluster.Deployment{
		ID:                 p.newID(),
		Namespace:          j.Namespace,
		JobID:              j.ID,
		JobVersion:         j.Version,
		JobModifyIndex:     j.ModifyIndex,
		JobSpecModifyIndex: j.JobModifyIndex,
		JobCreateIndex:     j.CreateIndex,
		TaskGroups:         map[string]cluster.DeploymentGroup{},
		Status:             cluster.DeploymentRunning,
		StatusDescription:  deploymentRunning,
	}
	p.rollout.created = true
}

// joinDeployment adds the group to the version's active deployment.
func (p *planner) joinDeployment(w *groupState) {
	d, g, s := p.rollout.deployment, w.group, w.strategy
	part := cluster.DeploymentGroup{ProgressDeadline: s.ProgressDeadline, AutoRevert: s.AutoRevert, AutoPromote: s.AutoPromote, DesiredCanaries: p.wantedCanaries(w)}
	part.Promoted = part.DesiredCanaries > 0 && p.promotedBefore(g.Name)
	d.TaskGroups[g.Name] = part
	if d.Status == cluster.DeploymentRunning {
		d.StatusDescription = describeRollout(d)
	}
	p.rollout.changed = true
}

// updateProgress sets the group's desired total in an active deployment, and starts its progress
// deadline.
func (p *planner) updateProgress(group string, total int, placed bool) {
	if !p.rollout.isActive(group) {
		return
	}
	part := p.rollout.deployment.TaskGroups[group]
	begins := placed && part.RequireProgressBy.IsZero() && part.ProgressDeadline > 0
	if part.DesiredTotal == total && !begins {
		return
	}
	part.DesiredTotal = total
	if begins {
		part.RequireProgressBy = p.in.Now.Add(part.ProgressDeadline).Round(0)
	}
	p.rollout.deployment.TaskGroups[group] = part
	p.rollout.changed = true
}

func (p *planner) finishRollout() {
	if p.rollout.changed {
		p.plan.Deployments = append(p.plan.Deployments, *p.rollout.deployment)
	}
	if d := p.rollout.deployment; d != nil && d.Active() {
		p.plan.Eval.DeploymentID = d.ID
	}
}
