package scheduler

import (
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
)

// GoesBack is the version to which a job goes back by itself now that the deployment of its newest one has failed, nil if to none, and what the
// deployment says of it: "" where no group wants that. Versions are the job's, the newest first, and deployments all of its others; same reports whether
// two versions say the same.
//
// A version that says what an older one did that proved good stays: the job went back to it, or somebody has run it again, so that what fails now
// is not the job file. So nothing that the cluster does by itself is followed by another such step. Counts do not matter to that: to scale a job is no
// new version of what it does. Who hands in bad versions without end, as a
// program may, sees the job go back maxAutoReverts times within an hour.
//
// What the deployment says decides: the leader that carries it out may be another, much later.
func GoesBack(d *cluster.Deployment, versions []*cluster.Job, deployments []*cluster.Deployment, same func(a, b *cluster.Job) bool, now time.Time) (*cluster.Job, string) {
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
		case same(versions[0].WithCountsOf(v), v): // that there are more instances or fewer is no other version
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

// BackTo is the version to which the job of a failed deployment is still to go back, as the deployment says; nil if to none: it has gone, somebody has changed
// or stopped it since, or the version is forgotten. Versions are the job's, the newest first.
func BackTo(d *cluster.Deployment, versions []*cluster.Job) *cluster.Job {
	number := d.WentBackTo()
	if number == nil || d.Status != cluster.DeploymentFailed || len(versions) == 0 || versions[0].Stop || !ofVersion(d, versions[0]) {
		return nil
	}
	return versionOf(versions[1:], *number)
}

// Returning is the version to which the job went back by itself, nil if to none, if that is forgotten, or if a version between the failed one
// and the newest has been rolled out whole. So the way back stays one when the job is scaled meanwhile, and for a node that takes work again only
// after its end. Versions are the job's, the newest first; deployments are its, the oldest first.
func Returning(versions []*cluster.Job, deployments []*cluster.Deployment) *cluster.Job {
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
		if number := d.WentBackTo(); number != nil {
			return versionOf(versions, *number)
		}
	}
	return nil
}

// versionOf is the version of that number, nil if it is forgotten.
func versionOf(versions []*cluster.Job, number uint64) *cluster.Job {
	for _, v := range versions {
		if v.Version == number {
			return v
		}
	}
	return nil
}

// isRollback reports whether the newest version brings the group what it ran in the version to which the job goes back. That has run well: it needs
// no trial, and there is nobody who would promote it.
func (p *planner) isRollback(group string) bool {
	good := p.in.Returning
	return good != nil && good.Group(group) != nil && !destructive(good, p.in.Job, group)
}
