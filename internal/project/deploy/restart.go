// This file starts and restarts deployed jobs, without their source. That leaves the record as it is,
// and needs no lock.

package deploy

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// ConditionFunc returns what a service waits for in a dependency. "" means project.ConditionStarted.
type ConditionFunc func(service, dependency string) string

// StartOptions configures Start and Restart.
type StartOptions struct {
	Condition ConditionFunc // nil means the conditions that the jobs were deployed with
	Timeout   time.Duration // limits the wait for services; 0 means no limit
}

// WithDependencies adds the deployed jobs that the given ones depend on.
func (e *Engine) WithDependencies(ids []string) []string {
	return slices.DeleteFunc(project.WithDependencies(ids, e.record.DependsOn), func(id string) bool { return !e.owns(id) })
}

// Start starts those of the jobs in which a container is not running, and waits until all are healthy.
// The error may be a *StartError.
func (e *Engine) Start(ctx context.Context, ids []string, o StartOptions) error {
	jobs, err := e.restartableJobs(ctx, ids, o.Condition)
	if err != nil {
		return err
	}
	return e.startInOrder(ctx, jobs, true, o.Timeout)
}

// StartLocked is Start under the project's lock, so that no deployment replaces the jobs while they start.
func (e *Engine) StartLocked(ctx context.Context, ids []string, o StartOptions) error {
	return e.withLock(ctx, func(ctx context.Context) error { return e.Start(ctx, ids, o) })
}

// AwaitRollouts waits until the jobs, which another caller has changed, are healthy. The error may be
// a *StartError.
func (e *Engine) AwaitRollouts(ctx context.Context, ids []string) error {
	var jobs []*startingJob
	for _, id := range ids {
		job, _, err := e.client.Job(ctx, id, e.query())
		if err != nil {
			return err
		}
		j := newStartingJob(job)
		j.rollout, j.submitted = true, true
		jobs = append(jobs, j)
	}
	return e.startInOrder(ctx, jobs, true, 0)
}

// newStartingJob returns a registered job with the services and the goal of its format.
func newStartingJob(job *cluster.Job) *startingJob {
	switch {
	case job.IsComposeService() && !job.IsParameterized(): // a job file can have the same form
		return &startingJob{id: job.ID, services: taskNames(job)}
	case job.IsBatch():
		return &startingJob{id: job.ID, services: []string{job.ID}, pods: project.PodsCompleted}
	}
	return &startingJob{id: job.ID, services: []string{job.ID}, pods: project.PodsReady}
}

// restartableJobs returns the jobs, dependencies first.
func (e *Engine) restartableJobs(ctx context.Context, ids []string, condition ConditionFunc) (jobs []*startingJob, _ error) {
	for _, wave := range slices.Backward(project.StopOrder(ids, e.record.DependsOn)) {
		for _, id := range slices.DeleteFunc(wave, func(id string) bool { return e.isOneOff(id) || e.isRun(id) }) {
			j, err := e.restartableJob(ctx, id)
			if err != nil {
				return nil, err
			}
			j.dependsOn, j.failsIfLost = e.dependenciesOf(j, ids, condition), true
			jobs = append(jobs, j)
		}
	}
	return jobs, nil
}

// dependenciesOf returns what a job waits for. In place of a dependency that is not among ids, such as a
// migration that has completed, it waits for what that depends on.
func (e *Engine) dependenciesOf(j *startingJob, ids []string, condition ConditionFunc) []project.Dependency {
	all, through := e.directDependencies(j.id, j.services[0], condition), []string{j.id}
	for i := 0; i < len(through); i++ {
		for _, id := range e.record.DependsOn[through[i]] {
			if !slices.Contains(ids, id) && !slices.Contains(through, id) {
				through = append(through, id)
				all = slices.Concat(all, e.directDependencies(id, e.serviceName(id), condition))
			}
		}
	}
	return all
}

func (e *Engine) directDependencies(id, service string, condition ConditionFunc) (all []project.Dependency) {
	if recorded := e.record.Dependencies[id]; condition == nil && recorded != nil {
		return recorded
	}
	for _, other := range e.record.DependsOn[id] {
		d := project.Dependency{Service: e.serviceName(other)}
		if condition != nil {
			d.Condition = condition(service, d.Service)
		}
		all = append(all, d)
	}
	return all
}

func (e *Engine) restartableJob(ctx context.Context, id string) (*startingJob, error) {
	job, _, err := e.client.Job(ctx, id, e.query())
	if err != nil {
		return nil, err
	}
	allocs, _, err := e.client.JobAllocations(ctx, id, false, e.query())
	if err != nil {
		return nil, err
	}
	j := newStartingJob(job)
	replicas := rollout.Latest(job, allocs)
	exited := slices.DeleteFunc(slices.Clone(replicas), func(a api.AllocListStub) bool { return !a.ClientStatus.Terminal() })
	switch {
	case job.Stop, len(exited) > 0 && len(exited) == len(replicas):
		j.submit = func(ctx context.Context) error { return e.resubmit(ctx, job) }
	case len(exited) > 0:
		j.submit = func(ctx context.Context) error { return e.replaceExited(ctx, job, exited) }
	}
	j.rollout = j.submit != nil
	return j, nil
}

// resubmit starts all replicas of a job again.
func (e *Engine) resubmit(ctx context.Context, job *cluster.Job) error {
	source, err := e.submission(ctx, job)
	if err != nil {
		return err
	}
	if !job.Stop { // an unchanged job would not run again
		if err := e.Stop(ctx, []string{job.ID}); err != nil {
			return err
		}
	}
	job.Stop = false
	_, err = e.client.RegisterJob(ctx, job, api.RegisterOptions{Submission: source})
	return err
}

// replaceExited replaces the replicas that have exited, and leaves the others running.
func (e *Engine) replaceExited(ctx context.Context, job *cluster.Job, exited []api.AllocListStub) error {
	last, _, err := e.client.JobDeployment(ctx, job.ID, e.query())
	if err != nil && !isNotFound(err) {
		return err
	}
	if err == nil && last != nil && last.JobVersion == job.Version && last.Status == cluster.DeploymentFailed {
		return e.resubmit(ctx, job) // nothing is placed for a version whose deployment has failed
	}
	for _, a := range exited {
		if _, err := e.client.StopAllocation(ctx, a.ID, e.query()); err != nil {
			return err
		}
	}
	return nil
}

// Restart restarts the running containers of the services one at a time, and starts the others. A
// service's turn comes once those of them that it depends on meet its conditions.
func (e *Engine) Restart(ctx context.Context, services []Service, o StartOptions) error {
	var ids []string
	for _, s := range services {
		ids = lists.AppendUnique(ids, s.Job.ID)
	}
	jobs, err := e.restartableJobs(ctx, ids, o.Condition)
	if err != nil {
		return err
	}
	for _, j := range jobs {
		startExited := j.submit
		j.submit = func(ctx context.Context) error {
			for _, s := range services {
				if s.Job.ID != j.id {
					continue
				}
				if err := e.restartService(ctx, s); err != nil {
					return fmt.Errorf("restart service %q: %w", s.Name, err)
				}
			}
			if startExited == nil {
				return nil
			}
			return startExited(ctx)
		}
	}
	return e.startInOrder(ctx, jobs, true, o.Timeout)
}

// restartService restarts the service's running containers in place. It leaves out those that an
// update is stopping, or begins to stop meanwhile.
func (e *Engine) restartService(ctx context.Context, s Service) error {
	allocs, err := e.Replicas(ctx, s)
	if err != nil {
		return err
	}
	for _, a := range allocs {
		running := a.ClientStatus == cluster.ClientRunning && a.TaskStates[s.Name].State != cluster.TaskDead
		if !running || rollout.IsStopping(a) {
			continue
		}
		if err := e.client.Restart(ctx, api.Restart{Tasks: []string{s.Name}}, a); err != nil {
			if now, _, readErr := e.client.Allocation(ctx, a.ID, e.query()); readErr == nil && now.ServerTerminal() {
				continue
			}
			return err
		}
		e.emit(StepDone{ContainerRestarted, NewContainer(e.config.Name, a, s.Name, nil).ContainerName})
	}
	return nil
}
