// This file has the steps of a deployment that no person watches; see project.Request.Unattended.

package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

// findStoppedJobs notes the jobs that a person has stopped.
func (p *planner) findStoppedJobs(ctx context.Context) error {
	for _, id := range p.JobIDs() {
		if !p.request.Unattended || !p.jobs[id].Stop || p.isRun(id) {
			continue
		}
		job, _, err := p.client.Job(ctx, id, p.query())
		if err != nil && !isNotFound(err) {
			return fmt.Errorf("read job %q: %w", id, err)
		}
		if err == nil && job.Stop && !p.record.HasStopped(job) {
			p.plan.Stopped = append(p.plan.Stopped, id)
		}
	}
	p.plan.AllStopped = len(p.plan.Stopped) > 0 && !slices.ContainsFunc(p.ServiceJobIDs(), func(id string) bool {
		return !p.jobs[id].Stop && p.jobs[id].Status != cluster.JobStatusDead
	})
	p.stopped, p.allStopped = p.plan.Stopped, p.plan.AllStopped
	return nil
}

// confirmRemoval asks before all of the project's jobs are removed, as after a rename or a wrong path.
func (p *planner) confirmRemoval() {
	if len(p.plan.Remove) > 0 && len(p.plan.Remove) == len(p.Orphans(nil)) {
		p.plan.Confirmations = append(p.plan.Confirmations, project.ConfirmRemovalOf(p.plan.Remove))
	}
}

// planAutoRevert updates Record.NoAutoRevert for the jobs that are submitted anyway.
func (p *planner) planAutoRevert(context.Context) error {
	for i, j := range p.selected {
		if p.plan.Jobs[i].Action == project.ActionNone || j.oneOff {
			continue
		}
		keep := p.request.KeepStateful && project.AutoReverts(j.parsed) && project.WritesData(j.parsed)
		if p.plan.Record.SetNoAutoRevert(j.ID, keep); keep {
			p.warn(warning("service %q writes to a volume, so its automatic rollback is turned off: allow the project to roll back such services",
				j.Services[0]))
		}
	}
	return nil
}

// isSettled reports whether the last change of a registered job is complete. last is its newest deployment.
func isSettled(job *cluster.Job, status string, last *cluster.Deployment) bool {
	if job.IsBatch() {
		return job.IsTemplate() || status == cluster.JobStatusDead
	}
	return slices.Contains([]string{"", cluster.DeploymentSuccessful, cluster.DeploymentCancelled}, last.Status)
}

// isAwaited reports whether the selected job with that index decides about the deployment's success.
func (a *applier) isAwaited(i int) bool {
	needs := func(d project.Dependency) bool { return slices.Contains(a.selected[i].Services, d.Service) }
	for k, j := range a.selected {
		if a.plan.Jobs[k].Action != project.ActionNone && slices.ContainsFunc(j.DependsOn, needs) {
			return true
		}
	}
	return !a.request.Unattended || !a.plan.Jobs[i].Settled
}

// stopForNow stops jobs so that a later deployment or rollback starts them again.
func (a *applier) stopForNow(ctx context.Context, ids []string) error {
	if a.request.Unattended && len(ids) > 0 {
		for _, id := range ids {
			job, _, err := a.client.Job(ctx, id, a.query())
			if err != nil {
				return fmt.Errorf("read job %q: %w", id, err)
			}
			a.record.NoteStop(job)
			a.record.NoteRoutes(job) // see Record.HasWithdrawn
		}
		if err := a.saveRecord(ctx); err != nil {
			return err
		}
	}
	return a.Stop(ctx, ids)
}

// stopConflictingOrphans stops the orphans that must not run beside the jobs that start.
func (a *applier) stopConflictingOrphans(ctx context.Context) error {
	var wanted, ids []string
	for i, j := range a.selected {
		if a.plan.Jobs[i].Action != project.ActionNone {
			wanted = append(wanted, exclusiveResources(j.spec)...)
		}
	}
	for _, id := range a.plan.Remove {
		job, _, err := a.client.Job(ctx, id, a.query())
		if err != nil {
			return fmt.Errorf("read job %q: %w", id, err)
		}
		if slices.ContainsFunc(exclusiveResources(job), func(name string) bool { return slices.Contains(wanted, name) }) {
			ids = append(ids, id)
		}
	}
	return a.stopForNow(ctx, ids)
}

// exclusiveResources names the static ports and LAN addresses of a job, and the data that it writes to.
// All host paths count as one.
func exclusiveResources(job *cluster.Job) (names []string) {
	for _, name := range project.WrittenVolumes(job) {
		names = append(names, "volume "+name)
	}
	if project.WritesHostPaths(job) {
		names = append(names, "host paths")
	}
	for i := range job.TaskGroups {
		for _, port := range job.TaskGroups[i].PortRequests() {
			if port.Value != 0 {
				names = append(names, fmt.Sprint("port ", port.Value))
			}
		}
		if len(job.TaskGroups[i].Macvlans()) > 0 {
			names = append(names, "LAN")
		}
	}
	return names
}

// Cleanup completes a plan that was applied with ApplyOptions.DeferCleanup: it removes the orphans, and
// the secret values and images that no later rollback needs; see project.JobHistory. plan is that of the
// event Planned. It skips the jobs that have changed since.
func (e *Engine) Cleanup(ctx context.Context, in Input, plan *project.Plan) error {
	if !plan.Prune && len(plan.Remove) == 0 && !slices.ContainsFunc(plan.Jobs, func(j project.JobStep) bool { return j.PruneSecrets }) {
		return nil
	}
	a := e.newApplier(in, plan, ApplyOptions{})
	return e.withLock(ctx, func(ctx context.Context) error {
		return runSteps(ctx, a.removeUnchangedOrphans, a.pruneAllSecrets, a.prune)
	})
}

func (a *applier) removeUnchangedOrphans(ctx context.Context) error {
	var ids []string
	for _, id := range a.plan.Remove {
		if job := a.jobs[id]; a.owns(id) && (job.Stop || job.JobModifyIndex == a.plan.JobIndexes[id]) {
			ids = append(ids, id)
		}
	}
	return a.stopInOrder(ctx, ids, true)
}

func (a *applier) pruneAllSecrets(ctx context.Context) error {
	if err := a.translate(a.record); err != nil {
		return err
	}
	for _, j := range a.selected {
		if !slices.ContainsFunc(a.plan.Jobs, func(step project.JobStep) bool { return step.ID == j.ID && step.PruneSecrets }) {
			continue
		}
		if err := a.readSecrets(ctx, j); err != nil {
			return err
		}
		if err := a.pruneSecrets(ctx, j); err != nil {
			return err
		}
	}
	return nil
}

// LiveItems has, by job ID, the items of its variable that change without a new version of the job; see
// project.Item.Live. They are secret.
type LiveItems map[string]map[string]string

// ReadLiveItems returns those of the project's jobs, for RollbackRequest.LiveItems.
func (e *Engine) ReadLiveItems(ctx context.Context) (LiveItems, error) {
	if err := e.Load(ctx); err != nil {
		return nil, err
	}
	all := LiveItems{}
	for _, id := range e.record.WithSecrets {
		if e.jobs[id].Meta[cluster.MetaKubeObject] == "" {
			continue
		}
		v, err := e.readVariable(ctx, project.VariablePath(id))
		if err != nil {
			return nil, fmt.Errorf("read the secrets of job %q: %w", id, err)
		}
		all[id] = map[string]string{}
		for key, value := range v.Items {
			if strings.HasPrefix(key, project.LiveItemPrefix) {
				all[id][key] = value
			}
		}
	}
	return all, nil
}
