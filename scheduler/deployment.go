package scheduler

import (
	"maps"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Why a deployment ended.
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

// rollout is the deployment of the version that is planned.
type rollout struct {
	deployment *cluster.Deployment // a copy, nil while there is none
	superseded *cluster.Deployment // that of an older version, which this plan cancels; nil if none
	created    bool                // by this plan
	changed    bool
	retried    *cluster.Deployment // the one that failed, of a version that somebody has asked for once more since; nil if none
	since      uint64              // JobSpecModifyIndex of a deployment that was carried over, else 0
}

// mayStart reports whether this plan may begin a deployment of the version: there is none, or one that has ended well. That
// of a system job may have ended while some nodes took nothing new.
func (r *rollout) mayStart() bool {
	d := r.deployment
	return d == nil || r.created || r.retried != nil || d.Status == cluster.DeploymentSuccessful || d.Status == cluster.DeploymentCancelled
}

// resubmitted is the version's deployment if it failed before the evaluation's job was registered once more: what it missed may be there now, and
// whoever asks wants to see.
func resubmitted(d *cluster.Deployment, eval *cluster.Evaluation) *cluster.Deployment {
	if d != nil && d.Status == cluster.DeploymentFailed && eval != nil && eval.TriggeredBy == cluster.TriggerJobRegister && eval.CreateIndex > d.ModifyIndex {
		return d
	}
	return nil
}

// phase says what a group's rollout allows.
type phase uint8

const (
	phaseNone    phase = iota // no rollout, or it is over: the newest version may go everywhere
	phaseRolling              // step by step
	phaseHeld                 // no step before somebody says so: its canaries have not been promoted, or it is paused
	phaseFailed               // it failed: the newest version goes nowhere it was not
)

// phase is the state of the group's rollout. A version whose deployment does not know the group had nothing to do there.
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

// supersedes reports whether the group was part of a rollout that this plan cancels for the newest version.
func (r *rollout) supersedes(group string) bool {
	if r.superseded == nil {
		return false
	}
	_, part := r.superseded.TaskGroups[group]
	return part
}

// isActive reports whether the group's rollout goes on, or will.
func (r *rollout) isActive(group string) bool {
	phase := r.phase(group)
	return phase == phaseRolling || phase == phaseHeld
}

// id is the deployment that new allocations of the group belong to, zero if none.
func (r *rollout) id(group string) cluster.ID {
	if !r.isActive(group) {
		return cluster.ID{}
	}
	return r.deployment.ID
}

// updateStrategy is the group's way of replacing step by step, nil if everything may change at once.
func updateStrategy(j *cluster.Job, g *cluster.TaskGroup) *cluster.UpdateStrategy {
	if j.RunsToEnd() || g.Update == nil || g.Update.MaxParallel <= 0 {
		return nil
	}
	return g.Update
}

// ofVersion reports whether the deployment rolls out that very version of the job.
func ofVersion(d *cluster.Deployment, j *cluster.Job) bool {
	return j != nil && d.JobVersion == j.Version && d.JobCreateIndex == j.CreateIndex
}

func cloneDeployment(d *cluster.Deployment) *cluster.Deployment {
	next := *d
	next.TaskGroups = maps.Clone(d.TaskGroups)
	return &next
}

// describeRollout says how far a running deployment is.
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

// promote is the deployment after the canaries of these groups were promoted at a time, which is given anew what the rest of the rollout may take.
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

// cancelReason is the description under which an active deployment must end because of what its job is now, "" if it may go on.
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

// withStatus is the deployment with a final status.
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

// joinDeployment makes the group part of the version's deployment, which is begun if there is none yet.
func (p *planner) joinDeployment(w *groupState) {
	j, g, s := p.in.Job, w.group, w.strategy
	if !p.rollout.created {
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
	part := cluster.DeploymentGroup{ProgressDeadline: s.ProgressDeadline, AutoRevert: s.AutoRevert, AutoPromote: s.AutoPromote, DesiredCanaries: p.wantedCanaries(w)}
	part.Promoted = part.DesiredCanaries > 0 && p.promotedBefore(g.Name)
	p.rollout.deployment.TaskGroups[g.Name] = part
	p.rollout.deployment.StatusDescription = describeRollout(p.rollout.deployment)
	p.rollout.changed = true
}

// updateProgress writes what the group's part of a running deployment is to reach, and since when it is under way.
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
