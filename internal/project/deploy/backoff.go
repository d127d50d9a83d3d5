// This file keeps the restart backoff (CrashLoopBackOff) of services and pods from delaying a deployment.

package deploy

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// longBackoff is the restart delay from which a deployment does not wait for the next attempt.
const longBackoff = 15 * time.Second

// backoffEnd returns when a task restarts whose delay has doubled at least twice, and to longBackoff. It
// is zero for any other task.
func backoffEnd(policy cluster.RestartPolicy, t cluster.TaskStateView) time.Time {
	if policy.MaxDelay == 0 || t.State != cluster.TaskPending || len(t.Events) == 0 {
		return time.Time{}
	}
	last := t.Events[len(t.Events)-1]
	if last.Facts == nil || last.Facts.StartDelay < max(longBackoff, min(4*policy.Delay, policy.MaxDelay)) {
		return time.Time{}
	}
	return time.Unix(0, last.Time).Add(last.Facts.StartDelay)
}

// watchedRestarts is how many restarts a deployment must see before it blames a task for its backoff.
// The first may end an attempt that began before the deployment fixed the cause.
const watchedRestarts = 2

// handleBackoff reports whether a task has backed off during the deployment, which has seen the given
// number of restarts. If the backoff is from earlier, it restarts the task now: the deployment may have
// fixed the cause in another service.
func (e *Engine) handleBackoff(ctx context.Context, j *startingJob, a api.AllocListStub, task string, seen int) (looping bool) {
	g := j.job.Group(a.TaskGroup)
	if g == nil || g.Task(task) == nil {
		return false
	}
	state := a.TaskStates[task]
	end := backoffEnd(g.Task(task).RestartPolicy, state)
	if end.IsZero() {
		return false
	}
	wait := restartWait{a.ID, task, state.Restarts}
	if slices.Contains(j.endedWaits, wait) { // the node has not reported the start yet
		return false
	}
	if seen >= watchedRestarts {
		return true
	}
	if time.Until(end) > watchTimeout { // or the request could stop the next attempt
		j.endedWaits = append(j.endedWaits, wait)
		// After an error, such as a missing permission, the task restarts when its delay ends.
		_ = e.client.RestartAllocation(ctx, a.ID, cluster.AllocRestartRequest{TaskName: task}, e.query())
	}
	return false
}

// restartWait identifies one restart delay of a task.
type restartWait struct {
	alloc    cluster.ID
	task     string
	restarts uint32
}

// startAutoRevert fails the deployment of a job in a crash loop, if the servers then roll it back. They would
// otherwise wait for its healthy_deadline. deployment can be nil.
func (e *Engine) startAutoRevert(ctx context.Context, j *startingJob, deployment *cluster.Deployment) {
	if deployment == nil || deployment.Status != cluster.DeploymentRunning || !project.AutoReverts(j.job) {
		return
	}
	versions, _, err := e.client.JobVersions(ctx, j.id, e.query())
	if err == nil && !slices.ContainsFunc(versions, func(v *cluster.Job) bool { return v.Stable && v.Version < j.job.Version }) {
		return
	}
	var response *api.DeploymentUpdateResponse
	if err == nil {
		response, err = e.client.FailDeployment(ctx, deployment.ID, e.query())
	}
	if err != nil {
		e.warn(warning("service %q is rolled back only at its deadline: fail its deployment: %v", j.services[0], err))
	} else if response.RevertedJobVersion != nil {
		e.warn(warning("service %q is in a crash loop, and is being rolled back automatically", j.services[0]))
	}
}
