// This file follows the progress of a submitted job with blocking queries.

package deploy

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

const (
	// blockedTimeout is how long a replica may wait for a node, as while another releases a port.
	blockedTimeout = 15 * time.Second
	// watchTimeout limits a blocking query, because it covers only one of a job's lists.
	watchTimeout = 3 * time.Second
	// healthCheckTimeout replaces watchTimeout while containers have health checks. Only nodes know the
	// results, and they do not support blocking queries.
	healthCheckTimeout = 500 * time.Millisecond
)

// jobWatch is a blocking query for the list in which a job's next change is expected. Watching all
// lists would take three connections for each job of a project.
type jobWatch struct {
	list    rollout.List
	index   uint64
	timeout time.Duration
}

func newJobWatch(s *rollout.State, list rollout.List) jobWatch {
	return jobWatch{list, s.Index[list], watchTimeout}
}

// nextWatch chooses the list to wait for. current are the allocations that count as the job's replicas.
func nextWatch(s *rollout.State, current []api.AllocListStub) jobWatch {
	undecided := func(a api.AllocListStub) bool { return a.DeploymentStatus == nil || a.DeploymentStatus.Healthy == nil }
	switch {
	case s.HasEval(cluster.EvalPending):
		return newJobWatch(s, rollout.Evals)
	case s.Deployment != nil && s.Deployment.Status == cluster.DeploymentRunning &&
		len(current) > 0 && !slices.ContainsFunc(current, undecided):
		return newJobWatch(s, rollout.Deployments)
	}
	return newJobWatch(s, rollout.Allocs)
}

// awaitChange returns when the job may have changed. Observing it then reports any error.
func (e *Engine) awaitChange(ctx context.Context, id string, w jobWatch) {
	read := w.list.Query(e.client, cluster.JobKey{Namespace: e.config.Namespace, ID: id})
	if _, err := read(ctx, api.Query{Index: max(w.index, 1), Wait: w.timeout}); err != nil {
		timeutil.Sleep(ctx, retryInterval)
	}
}

// readJobState includes the deployment only if it is awaited. One that scaling has carried over to
// a later version belongs to another command.
func (e *Engine) readJobState(ctx context.Context, job *cluster.Job, awaitRollout bool) (*rollout.State, error) {
	s, err := rollout.Read(ctx, e.client, job)
	if err == nil && s.Deployment != nil && (!awaitRollout || s.Deployment.JobVersion != job.Version) {
		s.Deployment = nil
	}
	return s, err
}

// observe reads the state of a submitted job, and reports what has changed.
func (e *Engine) observe(ctx context.Context, j *startingJob) error {
	if j.job.IsPeriodic() && j.pods == "" {
		e.observeSchedule(j)
		return nil
	}
	s, err := e.readJobState(ctx, j.job, j.rollout)
	if err != nil {
		return err
	}
	current := slices.DeleteFunc(rollout.Latest(j.job, s.Allocs), rollout.IsStopping)
	if j.rollout {
		current = rollout.Current(j.job, s.Allocs)
	} else if s.HasEval(cluster.EvalBlocked) { // a replica that the servers have stopped has not completed
		current = slices.DeleteFunc(current, func(a api.AllocListStub) bool {
			return a.ClientStatus == cluster.ClientComplete && a.DesiredStatus != cluster.DesiredRun
		})
	}
	deploying := func(a api.AllocListStub) bool { return !a.DeploymentID.IsZero() && a.DeploymentStatus == nil }
	if s.Deployment == nil && j.rollout && !j.job.IsBatch() && slices.ContainsFunc(current, deploying) {
		j.next = newJobWatch(s, rollout.Deployments) // the deployment was created after it was looked for
		return nil
	}
	j.next, j.done = nextWatch(s, current), !s.HasEval(cluster.EvalPending)
	unplaced := false
	for _, service := range j.services {
		if j.pods != "" {
			unplaced = e.observePods(ctx, j, s, current)
			continue
		}
		replicas, wanted := withService(j.job, service, current), replicaCount(j.job, service)
		if j.job.IsSystem() {
			wanted = max(len(replicas), 1)
		}
		if wanted == 0 {
			j.progress[service] = Progress{Started: true, Healthy: true, Completed: true}
			j.done = j.done && len(withService(j.job, service, rollout.Latest(j.job, s.Allocs))) == 0
			continue
		}
		e.reportProgress(j, service, e.assessService(ctx, j, service, replicas, wanted, s.Deployment))
		unplaced = unplaced || len(replicas) < wanted
	}
	if slices.ContainsFunc(j.services, func(service string) bool { return j.progress[service].CrashLoop }) {
		e.startAutoRevert(ctx, j, s.Deployment)
	}
	if !unplaced || !s.HasEval(cluster.EvalBlocked) && !j.job.IsSystem() {
		j.blockedSince = time.Time{}
	} else if j.blockedSince.IsZero() {
		j.blockedSince = time.Now()
	} else if time.Since(j.blockedSince) >= blockedTimeout {
		j.failure = "no node can run it"
	}
	if unplaced && j.failure == "" && (s.Deployment == nil || s.Deployment.Status == cluster.DeploymentSuccessful) {
		j.failure, err = e.concurrentChange(ctx, j)
	}
	j.done = j.done || j.failure != ""
	return err
}

// concurrentChange returns why a job's missing replicas will never be placed, or "". Without an active
// deployment to be canceled, the run would otherwise wait, and hold the project's lock, forever.
func (e *Engine) concurrentChange(ctx context.Context, j *startingJob) (failure string, err error) {
	switch job, _, err := e.client.Job(ctx, j.id, e.query()); {
	case isNotFound(err):
		return "another command has removed it", nil
	case err != nil:
		return "", err
	case job.Stop:
		return "another command has stopped it", nil
	case j.rollout && job.Version != j.job.Version:
		return "another command has updated it", nil
	}
	return "", nil
}

func (e *Engine) assessService(ctx context.Context, j *startingJob, service string, replicas []api.AllocListStub,
	wanted int, deployment *cluster.Deployment) Progress {
	containers, known := e.containers(ctx, replicas, service)
	for _, a := range replicas {
		if reason := longWait(a.TaskStates[service], time.Now()); reason != "" && reason != j.waitReason {
			j.waitReason = reason
			e.warn(warning("service %q is %s", service, reason))
		}
	}
	if !known || slices.ContainsFunc(containers, func(c Container) bool { return c.Health != "" }) {
		j.next.timeout = healthCheckTimeout
	}
	if j.restarts[service] == nil {
		j.restarts[service] = map[cluster.ID]int{}
		for _, c := range containers {
			j.restarts[service][c.AllocID] = c.Restarts
		}
	}
	for i, a := range replicas {
		containers[i].backedOff = e.handleBackoff(ctx, j, a, service, containers[i].Restarts-j.restarts[service][a.ID])
	}
	progress := Assess(containers, wanted, deployment, j.restarts[service])
	progress.Healthy = progress.Healthy && known && !rollout.HasCrashLoop(replicas, time.Now())
	if progress.Failure == "" {
		progress.Failure = e.pauseFailure(ctx, containers, progress.Healthy && !j.submitted)
		progress.Healthy = progress.Healthy && progress.Failure == ""
	}
	return progress
}

// pauseFailure names a container that a user has paused, or is "". It takes a request for each container,
// so it looks only at those that are starting, unless all is set.
func (e *Engine) pauseFailure(ctx context.Context, containers []Container, all bool) string {
	for _, c := range containers {
		if c.State != Running || c.Health != Starting && !all {
			continue
		}
		paused, _ := e.client.FrozenTasks(ctx, c.AllocID, e.query()) // the next poll asks again
		if slices.Contains(paused, c.Service) {
			return c.ContainerName + " is paused: resume it with `cluster compose unpause`"
		}
	}
	return ""
}

// longWait returns what a pending task has been waiting for unusually long, or "".
func longWait(t cluster.TaskStateView, now time.Time) string {
	const usualWait = 15 * time.Second
	if t.State != cluster.TaskPending || len(t.Events) == 0 {
		return ""
	}
	last := t.Events[len(t.Events)-1]
	if last.Facts == nil || last.Facts.Cause != cluster.CauseWaitsForOther || now.Sub(time.Unix(0, last.Time)) < usualWait {
		return ""
	}
	return last.DisplayMessage
}

// reportProgress notes the progress of a service in its job. An unchanged service causes events only
// once it has been seen starting.
func (e *Engine) reportProgress(j *startingJob, service string, progress Progress) {
	status := ServiceStarting
	switch {
	case progress.Failure != "":
		status = ServiceFailed
	case progress.Completed:
		status = ServiceCompleted
	case progress.Healthy && (!j.job.IsBatch() || j.pods == project.PodsReady):
		status = ServiceHealthy
	case progress.Started:
		status = ServiceStarted
	}
	j.progress[service], j.failure = progress, cmp.Or(j.failure, progress.Failure)
	j.done = j.done && (status == ServiceCompleted || status == ServiceHealthy)
	if status != j.status[service] && (j.rollout || j.submitted || status == ServiceStarting || j.status[service] != "") {
		e.emit(ServiceChanged{service, status})
		j.status[service] = status
	}
}
