package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
)

// What people do to a deployment is decided here: the deployment as it is to be stored comes out, or an error that says what is missing. What is
// given is not modified.

// What a deployment says of itself after somebody steered it.
const (
	deploymentPaused       = "Deployment is paused"
	deploymentFailedByUser = "Deployment marked as failed"
)

// Promote accepts the canaries of the named groups, or of all that have some if none is named: the newest version may take the place of the old
// instances. All their canaries must be healthy. allocs are the job's.
func Promote(d *cluster.Deployment, allocs []*cluster.Allocation, groups []string, now time.Time) (*cluster.Deployment, error) {
	if err := requireActive(d, "promote"); err != nil {
		return nil, err
	}
	for _, name := range groups {
		if _, part := d.TaskGroups[name]; !part {
			return nil, cluster.Errorf(cluster.CodeInvalid, "promote deployment %s: group %.128q not found; its groups are %s", d.ID.Short(), name, quotedNames(d))
		}
	}
	var missing, tried []string
	for _, name := range slices.Sorted(maps.Keys(d.TaskGroups)) {
		part := d.TaskGroups[name]
		if len(groups) > 0 && !slices.Contains(groups, name) || !part.AwaitsPromotion() {
			continue
		}
		if healthy := healthyCanaries(d, allocs, name); healthy < part.DesiredCanaries {
			missing = append(missing, fmt.Sprintf("Task group %q has %d/%d healthy allocations", name, healthy, part.DesiredCanaries))
			continue
		}
		tried = append(tried, name)
	}
	switch {
	case len(missing) > 0:
		return nil, cluster.Errorf(cluster.CodeRejected, "promote deployment %s: %s: wait until its canaries are healthy, or stop it with `cluster deployment fail %[1]s`",
			d.ID.Short(), strings.Join(missing, ", "))
	case len(tried) == 0:
		return nil, cluster.Errorf(cluster.CodeRejected, "promote deployment %s: no canaries to promote: %s", d.ID.Short(), noCanariesReason(d, groups))
	}
	next := promote(d, now, tried...)
	if d.Status == cluster.DeploymentPaused {
		next.StatusDescription = d.StatusDescription
	}
	return next, nil
}

// noCanariesReason says why none of the groups awaits a promotion.
func noCanariesReason(d *cluster.Deployment, groups []string) string {
	for name, part := range d.TaskGroups {
		if part.Promoted && (len(groups) == 0 || slices.Contains(groups, name)) {
			return "they have already been promoted"
		}
	}
	return "the deployment uses none, because `canary` in the update block is 0, no older version is running, or the job is rolling back to a stable version"
}

// healthyCanaries counts the group's canaries that run and are healthy.
func healthyCanaries(d *cluster.Deployment, allocs []*cluster.Allocation, group string) int {
	n := 0
	for _, a := range allocs {
		if a.TaskGroup == group && a.DeploymentID == d.ID && a.Canary() && a.Health == cluster.HealthHealthy && countsAsRunning(a) {
			n++
		}
	}
	return n
}

// Pause has a deployment begin no new step until Resume. Its deadlines stand still.
func Pause(d *cluster.Deployment) (*cluster.Deployment, error) {
	if err := requireActive(d, "pause"); err != nil {
		return nil, err
	}
	return withStatus(d, cluster.DeploymentPaused, deploymentPaused), nil
}

// Resume has a paused deployment go on: each group has the whole of its progress deadline again. One that is not paused stays as it is.
func Resume(d *cluster.Deployment, now time.Time) (*cluster.Deployment, error) {
	if err := requireActive(d, "resume"); err != nil {
		return nil, err
	}
	next := cloneDeployment(d)
	if d.Status != cluster.DeploymentPaused {
		return next, nil
	}
	next.Status, next.StatusDescription = cluster.DeploymentRunning, describeRollout(d)
	for name, part := range d.TaskGroups {
		next.TaskGroups[name] = resetDeadline(part, now)
	}
	return next, nil
}

// resetDeadline is the group's part with the whole of its progress deadline before it, if that has begun.
func resetDeadline(part cluster.DeploymentGroup, now time.Time) cluster.DeploymentGroup {
	if fresh := now.Add(part.ProgressDeadline).Round(0); !part.RequireProgressBy.IsZero() && fresh.After(part.RequireProgressBy) {
		part.RequireProgressBy = fresh
	}
	return part
}

// Fail ends a deployment as failed. Where its job goes then, GoesBack says.
func Fail(d *cluster.Deployment) (*cluster.Deployment, error) {
	if err := requireActive(d, "fail"); err != nil {
		return nil, err
	}
	return withStatus(d, cluster.DeploymentFailed, deploymentFailedByUser), nil
}

// Judge checks that somebody may say of the instances that they are healthy, or not: they belong to the deployment, which goes on, and none of them
// was found to be ill. allocs are the job's.
func Judge(d *cluster.Deployment, allocs []*cluster.Allocation, healthy, unhealthy []cluster.ID) error {
	if err := requireActive(d, "set health of allocations for"); err != nil {
		return err
	}
	if len(healthy)+len(unhealthy) == 0 {
		return cluster.Errorf(cluster.CodeInvalid, "must specify at least one healthy/unhealthy allocation ID")
	}
	for _, id := range slices.Concat(healthy, unhealthy) {
		i := slices.IndexFunc(allocs, func(a *cluster.Allocation) bool { return a.ID == id && a.DeploymentID == d.ID })
		switch {
		case i < 0:
			return cluster.Errorf(cluster.CodeInvalid, "set health in deployment %s: allocation %s is not part of it", d.ID.Short(), id)
		case slices.Contains(healthy, id) && slices.Contains(unhealthy, id):
			return cluster.Errorf(cluster.CodeInvalid, "set health in deployment %s: allocation %s cannot be both healthy and unhealthy", d.ID.Short(), id)
		case slices.Contains(healthy, id) && allocs[i].Health == cluster.HealthUnhealthy:
			return cluster.Errorf(cluster.CodeRejected, "set health in deployment %s: allocation %s is already marked unhealthy, which is final: `cluster alloc stop %s` replaces it",
				d.ID.Short(), id, id.Short())
		case slices.Contains(healthy, id) && !countsAsRunning(allocs[i]):
			return cluster.Errorf(cluster.CodeRejected, "set health in deployment %s: allocation %s is not running", d.ID.Short(), id)
		}
	}
	return nil
}

// Step is an evaluation of the deployment's job that carries out what was said of the deployment; its ID comes from the seed.
func Step(d *cluster.Deployment, j *cluster.Job, seed [16]byte) *cluster.Evaluation {
	eval := deploymentEval(Input{Deployment: d, Job: j, Seed: seed})
	eval.StatusDescription = userSteeredDescription
	return eval
}

// requireActive is nil if the deployment goes on, so that something can be done to it.
func requireActive(d *cluster.Deployment, verb string) error {
	if d.Active() {
		return nil
	}
	return cluster.Errorf(cluster.CodeRejected, "can't %s terminal deployment: %s is %s (%s)", verb, d.ID.Short(), d.Status, d.StatusDescription)
}

func quotedNames(d *cluster.Deployment) string {
	names := slices.Sorted(maps.Keys(d.TaskGroups))
	for i, name := range names {
		names[i] = fmt.Sprintf("%q", name)
	}
	return strings.Join(names, ", ")
}
