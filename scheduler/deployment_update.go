package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// This file implements the user operations on a deployment: promote, pause, resume, fail and
// setting health. Each returns the deployment to store, or an error that says what is missing. The
// arguments are not modified.

// Status descriptions after a user operation. Releases up to 0.3.0 parse the last two.
const (
	deploymentPaused       = "Deployment is paused"
	deploymentFailedByUser = "Deployment marked as failed"
	evalManualStep         = "somebody steered the deployment"
)

// Promote promotes the canaries of the named groups, or of all groups if none is named, so that the
// newest version replaces the old allocations. All those canaries must be healthy. allocs are the
// job's.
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

// noCanariesReason explains why none of the groups awaits promotion.
func noCanariesReason(d *cluster.Deployment, groups []string) string {
	for name, part := range d.TaskGroups {
		if part.Promoted && (len(groups) == 0 || slices.Contains(groups, name)) {
			return "they have already been promoted"
		}
	}
	return "the deployment uses none, because `canary` in the update block is 0, no older version is running, or the job is rolling back to a stable version"
}

// healthyCanaries counts the group's running, healthy canaries.
func healthyCanaries(d *cluster.Deployment, allocs []*cluster.Allocation, group string) int {
	return lists.Count(allocs, func(a *cluster.Allocation) bool {
		return a.TaskGroup == group && a.DeploymentID == d.ID && a.Canary() && (a.Health == cluster.HealthHealthy && countsAsRunning(a) || a.RanToCompletion())
	})
}

// Pause stops a deployment from starting new steps until Resume. Its deadlines are suspended.
func Pause(d *cluster.Deployment) (*cluster.Deployment, error) {
	if err := requireActive(d, "pause"); err != nil {
		return nil, err
	}
	return withStatus(d, cluster.DeploymentPaused, deploymentPaused), nil
}

// Resume continues a paused deployment, and resets each group's progress deadline. Other active
// deployments are unchanged.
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

// resetDeadline restarts the group's progress deadline, if it has started.
func resetDeadline(part cluster.DeploymentGroup, now time.Time) cluster.DeploymentGroup {
	if fresh := now.Add(part.ProgressDeadline).Round(0); !part.RequireProgressBy.IsZero() && fresh.After(part.RequireProgressBy) {
		part.RequireProgressBy = fresh
	}
	return part
}

// Fail marks a deployment as failed. [WithAutoRevert] decides about the rollback.
func Fail(d *cluster.Deployment) (*cluster.Deployment, error) {
	if err := requireActive(d, "fail"); err != nil {
		return nil, err
	}
	next := withStatus(d, cluster.DeploymentFailed, deploymentFailedByUser)
	next.StatusReason = cluster.StatusFailedByUser
	return next, nil
}

// ValidateHealthUpdate validates a request to set allocation health manually. The allocations must
// belong to the active deployment, and an unhealthy one cannot become healthy. allocs are the
// job's.
func ValidateHealthUpdate(d *cluster.Deployment, allocs []*cluster.Allocation, healthy, unhealthy []cluster.ID) error {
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

// Step returns the evaluation that carries out a user operation on the deployment. Its ID derives
// from the seed.
func Step(d *cluster.Deployment, j *cluster.Job, seed [16]byte) *cluster.Evaluation {
	eval := deploymentEval(Input{Deployment: d, Job: j, Seed: seed})
	eval.StatusDescription, eval.StatusReason = evalManualStep, cluster.StatusManualStep
	return eval
}

// requireActive returns an error unless the deployment is active.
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
