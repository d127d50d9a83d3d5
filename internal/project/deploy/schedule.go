// This file handles the services that run on a schedule. The job of such a service has no containers:
// each run is a job of its own, a launch, which inherits the project's meta.

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

// isRun reports whether a periodic job has launched the job.
func (e *Engine) isRun(id string) bool { return e.jobs[e.jobs[id].ParentID].Periodic }

// serviceJobOf returns the ID of the periodic job that has launched the job, or else its own.
func (e *Engine) serviceJobOf(id string) string {
	if e.isRun(id) {
		return e.jobs[id].ParentID
	}
	return id
}

// isEarlierRun reports whether the job is a run that has ended before another one of its service.
func (e *Engine) isEarlierRun(id string) bool {
	run := e.jobs[id]
	if !e.isRun(id) || run.Status != cluster.JobStatusDead {
		return false
	}
	for _, other := range e.jobs {
		if other.ParentID == run.ParentID && other.Status == cluster.JobStatusDead && other.CreateIndex > run.CreateIndex {
			return true
		}
	}
	return false
}

// Runs returns the tasks of a periodic job's unfinished runs, and of its last finished one.
func (e *Engine) Runs(ctx context.Context, id string) (all []Service, _ error) {
	for _, run := range slices.Sorted(maps.Keys(e.jobs)) {
		if e.jobs[run].ParentID != id || e.isEarlierRun(run) {
			continue
		}
		job, _, err := e.client.Job(ctx, run, e.query())
		if isNotFound(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		for _, name := range taskNames(job) {
			all = append(all, Service{name, job})
		}
	}
	return all, nil
}

// endRuns stops the unfinished runs of a stopped job, and with purge removes all. It lists them itself,
// because one can have been launched since the jobs were read.
func (e *Engine) endRuns(ctx context.Context, id string, purge bool) error {
	if !e.jobs[id].Periodic {
		return nil
	}
	q := e.query()
	q.Prefix = id + "/"
	runs, _, err := e.client.Jobs(ctx, q)
	if err != nil {
		return err
	}
	for _, run := range runs {
		if run.ParentID != id || run.Status == cluster.JobStatusDead && !purge {
			continue
		}
		if err := e.deregister(ctx, run.ID, purge); err != nil {
			return err
		}
		if purge {
			continue
		}
		if err := e.awaitStopped(ctx, run.ID); err != nil {
			return err
		}
	}
	return nil
}

// checkScheduleChanges refuses to add a schedule to a deployed Compose service, or to remove it, as the servers would.
func (p *planner) checkScheduleChanges(context.Context) error {
	var problems []project.Problem
	for _, j := range p.selected {
		if j.Pods != "" || !p.owns(j.ID) || p.jobs[j.ID].Periodic == j.spec.IsPeriodic() {
			continue
		}
		state := "without a schedule, and cannot get one"
		if !j.spec.IsPeriodic() {
			state = "with a schedule, and cannot lose it"
		}
		problem := j.Fatal("it is deployed %s in place: remove it with `%s`, which keeps its volumes, and deploy again", state, p.command("down", j.ID))
		problem.Path = "periodic"
		problems = append(problems, problem)
	}
	return p.report(problems...)
}

// Schedules returns a row for each of the services that runs on a schedule. It has neither an allocation
// nor a node. others is the result of Status, in which it finds the last run.
func (e *Engine) Schedules(services []Service, others []ContainerStatus, now time.Time) (all []ContainerStatus) {
	for _, s := range services {
		if !s.Job.IsPeriodic() {
			continue
		}
		c := Container{Name: s.Job.ID, ContainerName: s.Job.DisplayName(), Service: s.Name, State: Scheduled, NextRun: project.NextRun(s.Job, now)}
		if !s.Job.IsPeriodicActive() {
			c.State = Stopped
		}
		for _, other := range others {
			if run := e.jobs[other.Job]; run.ParentID == s.Job.ID && !run.Stop && other.State == Exited {
				c.ExitCode = cmp.Or(c.ExitCode, other.ExitCode)
			}
		}
		all = append(all, ContainerStatus{Container: c, Project: e.config.Name, Image: s.image(), Job: s.Job.ID, Publishers: []Publisher{}})
	}
	return all
}

// scheduleStatus is Container.Status for a row of Schedules.
func (c Container) scheduleStatus() string {
	status := Scheduled
	if !c.NextRun.IsZero() {
		status += " for " + c.NextRun.Format("2006-01-02 15:04 MST")
	}
	if c.ExitCode != 0 {
		status += fmt.Sprintf(" (last run failed with code %d)", c.ExitCode)
	}
	return status
}

// observeSchedule completes the wait for a scheduled service, which is ready once it is registered.
func (e *Engine) observeSchedule(j *startingJob) {
	if j.done = true; j.submitted {
		e.emit(ServiceChanged{j.services[0], ServiceScheduled})
	}
}

// withoutRuns leaves out the runs of the periodic jobs among ids.
func (e *Engine) withoutRuns(ids []string) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return e.isRun(id) && slices.Contains(ids, e.jobs[id].ParentID) })
}

// HasActiveRun reports whether a scheduled run of the Compose service has not finished.
func (e *Engine) HasActiveRun(service string) bool {
	return slices.ContainsFunc(e.JobIDs(), func(id string) bool {
		return e.isRun(id) && e.jobs[id].ParentID == project.JobID(e.config.Name, service) && e.jobs[id].Status != cluster.JobStatusDead
	})
}
