package scheduler

import (
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// AutoRevertVersion implements auto_revert. It returns the version to roll back to after the
// deployment of the newest version failed, or nil, and a remark for the deployment's description,
// which is "" if no group has auto_revert. versions are the job's, newest first, and deployments
// are its other deployments. same reports whether two versions have the same specification.
//
// A version that equals an older stable one is not rolled back. It is either a rollback itself or a
// resubmission, so the job file is not the cause. One automatic rollback therefore never follows
// another. Counts are ignored in this comparison, because scaling does not change what the job
// does. A client that keeps submitting bad versions gets at most maxAutoReverts rollbacks per hour.
func AutoRevertVersion(d *cluster.Deployment, versions []*cluster.Job, deployments []*cluster.Deployment, same func(a, b *cluster.Job) bool, now time.Time) (*cluster.Job, string) {
	wanted := false
	for _, part := range d.TaskGroups {
		wanted = wanted || part.AutoRevert
	}
	if !wanted || d.Status != cluster.DeploymentFailed || len(versions) == 0 || versions[0].Stop || !ofVersion(d, versions[0]) {
		return nil, ""
	}
	var target *cluster.Job
	for _, v := range versions[1:] {
		switch {
		case !v.Stable:
		case same(versions[0].WithCountsOf(v), v): // a different count is not a different version
			return nil, fmt.Sprintf(" - not rolling back: the specification is the same as stable job version %d", v.Version)
		case target == nil:
			target = v
		}
	}
	if target == nil {
		return nil, " - not rolling back: there is no earlier stable job version"
	}
	if n := countAutoReverts(deployments, now); n >= maxAutoReverts {
		return nil, fmt.Sprintf(" - not rolling back: the job was already rolled back automatically %d times within an hour", n)
	}
	return target, fmt.Sprintf("%s%d", cluster.RollingBack, target.Version)
}

// WithAutoRevert returns a copy of the deployment that records the decision of [AutoRevertVersion].
// That record is authoritative, because a different leader can carry out the rollback much later.
func WithAutoRevert(d *cluster.Deployment, versions []*cluster.Job, deployments []*cluster.Deployment,
	same func(a, b *cluster.Job) bool, now time.Time) *cluster.Deployment {
	target, remark := AutoRevertVersion(d, versions, deployments, same, now)
	next := withStatus(d, d.Status, d.StatusDescription+remark)
	if target != nil {
		next.RollbackTo = new(target.Version)
	}
	return next
}

// PendingRevertVersion returns the version that a failed deployment still has to roll back to. It
// returns nil if the rollback is done, the job was changed or stopped since, or that version no
// longer exists. versions are the job's, newest first.
func PendingRevertVersion(d *cluster.Deployment, versions []*cluster.Job) *cluster.Job {
	number := d.RollbackVersion()
	if number == nil || d.Status != cluster.DeploymentFailed || len(versions) == 0 || versions[0].Stop || !ofVersion(d, versions[0]) {
		return nil
	}
	return versionOf(versions[1:], *number)
}

// RollbackVersion returns the version that the job was automatically rolled back to. It returns nil if
// there was no rollback, that version no longer exists, or a version between the failed and the
// newest one was deployed successfully. So a rollback still counts as one after the job is scaled,
// and for a node that becomes eligible later. versions are the job's, newest first, and deployments
// are oldest first.
func RollbackVersion(versions []*cluster.Job, deployments []*cluster.Deployment) *cluster.Job {
	if len(versions) == 0 {
		return nil
	}
	for _, d := range slices.Backward(deployments) {
		if d.JobCreateIndex != versions[0].CreateIndex || d.JobVersion == versions[0].Version {
			continue
		}
		if d.Status == cluster.DeploymentSuccessful {
			return nil
		}
		if number := d.RollbackVersion(); number != nil {
			return versionOf(versions, *number)
		}
	}
	return nil
}

// versionOf returns the version with that number, or nil if it no longer exists.
func versionOf(versions []*cluster.Job, number uint64) *cluster.Job {
	for _, v := range versions {
		if v.Version == number {
			return v
		}
	}
	return nil
}

// isRollback reports whether the newest version restores what the group ran in the rollback target.
// That version was stable, so it needs no canaries, and no user is waiting to promote them.
func (p *planner) isRollback(group string) bool {
	good := p.in.Returning
	return good != nil && good.Group(group) != nil && !destructive(good, p.in.Job, group)
}
