// This file submits jobs in the order of their dependencies, and waits for them.

package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout/transient"
)

const (
	// retryInterval is the time between two looks at a job for which no blocking query is possible.
	retryInterval = 500 * time.Millisecond
	// maxBlockingQueries limits the connections for waiting. Further jobs are polled.
	maxBlockingQueries = 64
)

// ErrStoppedWaiting means that the context ended while services were starting. Those that were
// submitted continue.
var ErrStoppedWaiting = errors.New("stopped waiting for the services")

// StartError lists the services that have not become healthy.
type StartError struct{ Failures []Failure }

// Failure is a job that has not become healthy.
type Failure struct {
	Service  string // its first
	JobID    string // "" if it was not submitted
	Reason   string
	TimedOut bool // see ApplyOptions.Timeout
}

func (e *StartError) Error() string {
	var lines []string
	for _, f := range e.Failures {
		lines = append(lines, fmt.Sprintf("service %q: %s", f.Service, f.Reason))
	}
	return strings.Join(lines, "\n")
}

// startingJob is a job that is awaited.
type startingJob struct {
	id          string
	services    []string
	dependsOn   []project.Dependency
	submit      func(context.Context) error // nil if the job is not changed
	healthy     func(context.Context) error // called once the job is healthy; may be nil
	rollout     bool                        // see project.JobStep.AwaitRollout
	pods        project.PodGoal
	failsIfLost bool // a pod on an unreachable node is a failure, because the caller has no deadline
	// placeholder means that the caller submits the job itself, once its dependencies are ready.
	placeholder bool

	submitted    bool
	job          *cluster.Job        // nil until it is submitted and read back
	progress     map[string]Progress // by service, like the next two
	status       map[string]ServiceStatus
	restarts     map[string]map[cluster.ID]int
	endedWaits   []restartWait // see handleBackoff
	blockedSince time.Time
	waitReason   string // the last one that was reported
	done         bool   // it is healthy, has completed or has failed
	failure      string
	crashLoop    string // see failCrashLoops

	next    jobWatch // what to wait for before it is observed again
	watched bool     // that wait is in progress
}

// hasHooksPending reports whether the job was submitted, and the post_start hooks of a task have not
// succeeded.
func (j *startingJob) hasHooksPending() bool {
	return j.submitted && j.job != nil && j.pods == "" && !j.job.IsPeriodic() && slices.ContainsFunc(j.job.TaskGroups, func(g cluster.TaskGroup) bool {
		return slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return len(t.PostStart) > 0 && !j.progress[t.Name].Started })
	})
}

// startInOrder submits each job once its dependencies meet their conditions. Without wait, it returns
// when the last one is submitted, and post_start hooks have run. A timeout of 0 means none.
func (e *Engine) startInOrder(ctx context.Context, jobs []*startingJob, wait bool, timeout time.Duration) error {
	var expired <-chan time.Time
	if timeout > 0 {
		expired = time.After(timeout)
	}
	byService := map[string]*startingJob{}
	for _, j := range jobs {
		j.progress, j.status, j.restarts = map[string]Progress{}, map[string]ServiceStatus{}, map[string]map[cluster.ID]int{}
		for _, service := range j.services {
			byService[service] = j
		}
	}
	var watchers sync.WaitGroup
	defer watchers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changed, watching := make(chan *startingJob, len(jobs)), 0
	var reported *Waiting
	for reachable := time.Now(); ; {
		var err error
		progressed := false
		for i := 0; i < len(jobs) && err == nil; i++ {
			wasDone := jobs[i].done
			err = e.advance(ctx, jobs[i], byService)
			progressed = progressed || jobs[i].done && !wasDone
		}
		e.failCrashLoops(jobs, progressed)
		switch {
		case ctx.Err() != nil:
			return ErrStoppedWaiting
		case err == nil:
			reachable = time.Now()
		case !transient.Is(err) || time.Since(reachable) > transient.ReconnectTimeout:
			return err
		}
		if !slices.ContainsFunc(jobs, func(j *startingJob) bool { return !j.done && (wait || j.job == nil || j.hasHooksPending()) }) {
			return startFailures(jobs, wait, false)
		}
		waiting := Waiting{slices.ContainsFunc(jobs, func(j *startingJob) bool { return !j.done && j.job != nil && j.job.IsBatch() })}
		if reported == nil || *reported != waiting {
			reported = &waiting
			e.emit(waiting)
		}
		poll := err != nil
		for _, j := range jobs {
			if j.job == nil || j.done || j.watched {
				continue
			}
			if poll = poll || watching == maxBlockingQueries; !poll {
				j.watched, watching = true, watching+1
				watchers.Go(func() {
					e.awaitChange(ctx, j.id, j.next)
					changed <- j
				})
			}
		}
		var retry <-chan time.Time
		if poll || watching == 0 {
			retry = time.After(retryInterval)
		}
		select {
		case j := <-changed:
			j.watched, watching = false, watching-1
		case <-retry:
		case <-expired:
			return startFailures(jobs, true, true)
		case <-ctx.Done():
			return ErrStoppedWaiting
		}
	}
}

// advance submits the job if it is due, and updates its progress.
func (e *Engine) advance(ctx context.Context, j *startingJob, byService map[string]*startingJob) error {
	if j.done || j.watched {
		return nil
	}
	if !j.submitted && (j.submit != nil || j.placeholder) {
		if !e.dependenciesMet(j, byService) {
			return nil
		}
		if j.placeholder {
			j.job, j.done = new(cluster.Job), true
			return nil
		}
		if err := j.submit(ctx); err != nil {
			return err
		}
		j.submitted = true
	}
	if j.job == nil {
		job, _, err := e.client.Job(ctx, j.id, e.query())
		if err != nil {
			return fmt.Errorf("read job %q: %w", j.id, err)
		}
		j.job = job
	}
	if err := e.observe(ctx, j); err != nil || !j.done || j.failure != "" || j.healthy == nil {
		return err
	}
	return j.healthy(ctx)
}

// dependenciesMet reports whether the job can be submitted. It fails the job if that will never be so.
func (e *Engine) dependenciesMet(j *startingJob, byService map[string]*startingJob) bool {
	for _, d := range j.dependsOn {
		switch other := byService[d.Service]; {
		case other == nil, other.progress[d.Service].Meets(d.Condition):
		case !other.done:
			return false
		case d.Optional:
			e.warn(warning("%s starts without its optional dependency %s", j.services[0], d.Service))
		case other.failure == "" && other.progress[d.Service].Exited && d.Condition == project.ConditionHealthy:
			j.done, j.failure = true, fmt.Sprintf("it was not started, because %s has exited instead of being healthy: "+
				"to wait for its exit, use the condition %s", d.Service, project.ConditionCompleted)
			return false
		case other.failure == "" && other.job != nil: // it is healthy, and should complete
			other.done = false
			return false
		default:
			j.done, j.failure = true, fmt.Sprintf("it was not started, because it depends on %s", d.Service)
			return false
		}
	}
	return true
}

// startFailures returns a *StartError, or nil. Without wait, failures count only if they have kept a
// job from being submitted, or its hooks from succeeding.
func startFailures(jobs []*startingJob, wait, timedOut bool) error {
	if !wait && !slices.ContainsFunc(jobs, func(j *startingJob) bool { return j.job == nil || j.hasHooksPending() }) {
		return nil
	}
	var failures []Failure
	for _, j := range jobs {
		f := Failure{Service: j.services[0], Reason: j.failure, TimedOut: timedOut && !j.done}
		if f.TimedOut {
			f.Reason = "it has not become healthy in time"
		}
		if j.job != nil {
			f.JobID = j.id
		}
		if f.Reason != "" {
			failures = append(failures, f)
		}
	}
	if len(failures) == 0 {
		return nil
	}
	return &StartError{failures}
}
