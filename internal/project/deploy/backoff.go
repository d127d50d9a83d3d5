// This file gives services and pods their restart backoff (CrashLoopBackOff), and keeps it from delaying
// a deployment.

package deploy

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// backoffLevel is the feature level of max_delay in a restart block.
const backoffLevel = 3

// addBackoff gives the backoff to the jobs that get new containers anyway, if the cluster supports it. A
// deployment without changes thus submits nothing after an upgrade.
func (p *planner) addBackoff(ctx context.Context) error {
	for i, j := range p.selected {
		step := p.plan.Jobs[i]
		submitted := startsContainers(step) || step.IsTemplate && step.Action != project.ActionNone
		if !j.CanBackOff || j.oneOff || !submitted {
			continue
		}
		features, err := p.jobFeatures(ctx)
		if err != nil {
			return err
		}
		if features.Level >= backoffLevel {
			p.plan.Record.SetBackoff(j.ID, true)
		}
	}
	return nil
}

// removeUnsupportedBackoff lets jobs be placed on an older node that has joined since they got their
// backoff. That updates them in place. A job that has completed keeps it, or it would run again.
func (p *planner) removeUnsupportedBackoff(ctx context.Context) error {
	for _, j := range p.selected {
		old := p.jobs[j.ID]
		if !slices.Contains(p.plan.Record.Backoff, j.ID) || !old.Stop && old.Status != "" && mayComplete(j.spec) {
			continue
		}
		features, err := p.jobFeatures(ctx)
		if err != nil {
			return err
		}
		if features.Level > 0 && features.Level < backoffLevel { // 0 if the token may not read it
			p.plan.Record.SetBackoff(j.ID, false)
		}
	}
	return nil
}

func mayComplete(job *cluster.Job) bool {
	return job.IsBatch() || slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool {
		return slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return t.MayComplete() })
	})
}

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
