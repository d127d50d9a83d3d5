// This file follows the progress of a submitted job with blocking queries.

package deploy

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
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

// jobList is a list that belongs to a job.
type jobList int

const (
	allocList jobList = iota
	evalList
	deploymentList
)

// jobWatch is a blocking query for the list in which a job's next change is expected.
type jobWatch struct {
	list    jobList
	index   uint64
	timeout time.Duration
}

// awaitChange returns when the job may have changed. Observing it then reports any error.
func (e *Engine) awaitChange(ctx context.Context, id string, w jobWatch) {
	q := e.query()
	q.Index, q.Wait = max(w.index, 1), w.timeout
	var err error
	switch w.list {
	case allocList:
		_, _, err = e.client.JobAllocations(ctx, id, false, q)
	case evalList:
		_, _, err = e.client.JobEvaluations(ctx, id, q)
	case deploymentList:
		_, _, err = e.client.JobDeployments(ctx, id, q)
	}
	if err != nil {
		timeutil.Sleep(ctx, retryInterval)
	}
}

// jobState is what the servers know about a submitted job.
type jobState struct {
	deployment *cluster.Deployment // of its version, if that is awaited
	evals      []*cluster.Evaluation
	allocs     []api.AllocListStub
	meta       [deploymentList + 1]api.Meta
}

func (e *Engine) readJobState(ctx context.Context, j *startingJob) (s jobState, err error) {
	if j.rollout && !j.job.IsBatch() {
		var all []*cluster.Deployment
		if all, s.meta[deploymentList], err = e.client.JobDeployments(ctx, j.id, e.query()); err != nil {
			return s, err
		}
		if i := slices.IndexFunc(all, func(d *cluster.Deployment) bool {
			return d.JobVersion == j.job.Version && d.JobCreateIndex == j.job.CreateIndex
		}); i >= 0 {
			s.deployment = all[i]
		}
	}
	if s.evals, s.meta[evalList], err = e.client.JobEvaluations(ctx, j.id, e.query()); err != nil {
		return s, err
	}
	s.allocs, s.meta[allocList], err = e.client.JobAllocations(ctx, j.id, false, e.query())
	return s, err
}

func (s *jobState) hasEval(status string) bool {
	return slices.ContainsFunc(s.evals, func(e *cluster.Evaluation) bool { return e.Status == status && e.WaitUntil == 0 })
}

func (s *jobState) watch(list jobList) jobWatch {
	return jobWatch{list, s.meta[list].Index, watchTimeout}
}

// nextWatch chooses the list to wait for. current are the allocations that count as the job's replicas.
func (s *jobState) nextWatch(current []api.AllocListStub) jobWatch {
	undecided := func(a api.AllocListStub) bool { return a.DeploymentStatus == nil || a.DeploymentStatus.Healthy == nil }
	switch {
	case s.hasEval(cluster.EvalPending):
		return s.watch(evalList)
	case s.deployment != nil && s.deployment.Status == cluster.DeploymentRunning &&
		len(current) > 0 && !slices.ContainsFunc(current, undecided):
		return s.watch(deploymentList)
	}
	return s.watch(allocList)
}

// observe reads the state of a submitted job, and reports what has changed.
func (e *Engine) observe(ctx context.Context, j *startingJob) error {
	s, err := e.readJobState(ctx, j)
	if isNotFound(err) {
		j.done, j.failure = true, failureRemoved
		return nil
	}
	if err != nil {
		return err
	}
	current := Latest(j.job, s.allocs)
	if j.rollout {
		current = Current(j.job, s.allocs)
	} else if s.hasEval(cluster.EvalBlocked) { // a replica that the servers have stopped has not completed
		current = slices.DeleteFunc(current, func(a api.AllocListStub) bool {
			return a.ClientStatus == cluster.ClientComplete && a.DesiredStatus != cluster.DesiredRun
		})
	}
	deploying := func(a api.AllocListStub) bool { return !a.DeploymentID.IsZero() && a.DeploymentStatus == nil }
	if s.deployment == nil && j.rollout && !j.job.IsBatch() && slices.ContainsFunc(current, deploying) {
		j.next = s.watch(deploymentList) // the deployment was created after it was looked for
		return nil
	}
	j.next, j.done = s.nextWatch(current), !s.hasEval(cluster.EvalPending)
	unplaced := false
	for _, service := range j.services {
		if j.pods != "" {
			unplaced = e.observePods(j, &s, current)
			continue
		}
		replicas, wanted := withService(j.job, service, current), replicaCount(j.job, service)
		if j.job.IsSystem() {
			wanted = max(len(replicas), 1)
		}
		if wanted == 0 {
			j.progress[service] = Progress{Started: true, Healthy: true, Completed: true}
			j.done = j.done && len(withService(j.job, service, Latest(j.job, s.allocs))) == 0
			continue
		}
		e.reportProgress(j, service, e.assessService(ctx, j, service, replicas, wanted, s.deployment))
		unplaced = unplaced || len(replicas) < wanted
	}
	if !unplaced || !s.hasEval(cluster.EvalBlocked) && !j.job.IsSystem() {
		j.blockedSince = time.Time{}
	} else if j.blockedSince.IsZero() {
		j.blockedSince = time.Now()
	} else if time.Since(j.blockedSince) >= blockedTimeout {
		j.failure = "no node can run it"
	}
	if unplaced && j.failure == "" && (s.deployment == nil || s.deployment.Status == cluster.DeploymentSuccessful) {
		j.failure, err = e.concurrentChange(ctx, j)
	}
	j.done = j.done || j.failure != ""
	return err
}

const failureRemoved = "another command has removed it"

// concurrentChange returns why a job's missing replicas will never be placed, or "". Without an active
// deployment to be canceled, the run would otherwise wait, and hold the project's lock, forever.
func (e *Engine) concurrentChange(ctx context.Context, j *startingJob) (failure string, err error) {
	switch job, _, err := e.client.Job(ctx, j.id, e.query()); {
	case isNotFound(err):
		return failureRemoved, nil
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
	progress := Assess(containers, wanted, deployment, j.restarts[service])
	progress.Healthy = progress.Healthy && known
	return progress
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
