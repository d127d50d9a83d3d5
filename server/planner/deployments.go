// This file implements the deployment watcher: rolling updates and automatic reverts.

package planner

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// deploymentScanPause is the pause per active deployment after all were checked. The deployment of
// an unplaceable job stays active, so there can be thousands.
const deploymentScanPause = 50 * time.Microsecond

// allocScanPause is the further pause per allocation, volume and node that the checks have read. Without
// it, the reports of large deployments would keep one core busy.
const allocScanPause = 5 * time.Microsecond

// watchDeployments checks the progress of active deployments, and creates an evaluation when the
// next step is due.
func (p *Planner) watchDeployments(ctx context.Context) error {
	p.autoRevertAll(ctx)
	since := time.Now()
	for ctx.Err() == nil {
		snapshot, now := p.store.Snapshot(), time.Now()
		if timeutil.ClockStep(since, now) != 0 {
			since = now
		}
		next, active := time.Time{}, 0
		var nodes roundNodes
		scanned := 0 // allocations, volumes and nodes
		keys := []state.Key{state.TableKey(state.Deployments)}
		commits := new(errgroup.Group) // concurrent, so that Raft can batch them
		commits.SetLimit(maxConcurrentCommits)
		for deployment := range snapshot.ActiveDeployments() {
			if active++; active == 1 { // the other tables matter only if there is an active deployment
				scanned += snapshot.MaxNodes()
				keys = append(keys, state.TableKey(state.Evals), state.TableKey(state.Allocs), state.TableKey(state.Nodes))
			}
			in := p.deploymentInput(snapshot, deployment, &nodes, now)
			scanned += len(in.Allocs) + len(in.Volumes)
			in.WatchedSince = since
			progress := scheduler.Watch(in)
			if !progress.Wake.IsZero() {
				next = Earlier(next, progress.Wake)
			}
			if progress.Deployment == nil && progress.Eval == nil {
				continue
			}
			commits.Go(func() error {
				err := p.recordProgress(ctx, deployment, progress, now)
				// Only the stored deployment has the decision about a rollback.
				if stored := p.store.Snapshot().Deployment(deployment.ID); err == nil && stored != nil {
					p.autoRevert(ctx, stored)
				}
				return err
			})
		}
		if err := commits.Wait(); err != nil {
			return err
		}
		PauseAfterScan(ctx, active, deploymentScanPause)
		PauseAfterScan(ctx, scanned, allocScanPause)
		Await(ctx, p.store, snapshot.Index(), next, nil, keys...)
	}
	return nil
}

// deploymentInput builds the input for checking a deployment's progress. It must be that of a real plan:
// for a step that only the trial plan has, Watch would request one evaluation after another.
func (p *Planner) deploymentInput(snapshot *state.Snapshot, d *cluster.Deployment, nodes *roundNodes, now time.Time) scheduler.Input {
	eval := &cluster.Evaluation{Namespace: d.Namespace, JobID: d.JobID}
	in := p.inputWithNodes(snapshot, eval, nodes.forJob(p, snapshot, jobOf(eval)))
	in.Now, in.Deployment = now, d
	return in
}

// recordProgress commits the changes of a deployment.
func (p *Planner) recordProgress(ctx context.Context, d *cluster.Deployment, progress scheduler.Progress, now time.Time) error {
	command := &state.UpsertDeployments{At: now.UnixNano()}
	if progress.Deployment != nil {
		command.Deployments = []cluster.Deployment{*progress.Deployment}
		if progress.Deployment.Status != d.Status {
			snapshot := p.store.Snapshot()
			progress.Deployment = scheduler.WithAutoRevert(progress.Deployment, snapshot.JobVersions(d.Namespace, d.JobID), slices.Collect(snapshot.DeploymentsByJob(d.Namespace, d.JobID)), state.SameSpec, now)
			command.Deployments[0] = *progress.Deployment
			p.logger.Info("deployment finished", "deployment", d.ID, "job", d.JobID, "status", progress.Deployment.Status, "why", progress.Deployment.StatusDescription)
		}
	}
	if progress.Eval != nil {
		command.Evals = []cluster.Evaluation{*progress.Eval}
	}
	if !progress.Stable {
		_, err := p.config.Apply(ctx, command)
		return err
	}
	version := state.JobVersion{Namespace: d.Namespace, ID: d.JobID, CreateIndex: d.JobCreateIndex, Version: d.JobVersion}
	command.StableJob = &version
	before := p.store.Snapshot().JobVersion(d.Namespace, d.JobID, d.JobVersion)
	if _, err := p.config.Apply(ctx, command); err != nil {
		return err
	}
	// An operator may have failed the deployment meanwhile. That status stays, but the state has
	// marked the version stable anyway.
	if now := p.store.Snapshot().Deployment(d.ID); now == nil || now.Status != cluster.DeploymentFailed || before == nil || before.Stable {
		return nil
	}
	_, err := p.config.Apply(ctx, &state.MarkVersion{At: now.UnixNano(), Version: version, Stable: new(false)})
	if cluster.CodeOf(err) == cluster.CodeNotFound { // the job was purged
		return nil
	}
	return err
}

// autoRevertAll reverts the jobs whose deployments an earlier leader marked as failed but did not
// revert.
func (p *Planner) autoRevertAll(ctx context.Context) {
	snapshot := p.store.Snapshot()
	for d := range snapshot.Deployments() {
		if snapshot.LatestDeployment(d.Namespace, d.JobID) == d {
			p.autoRevert(ctx, d)
		}
	}
}

// autoRevert reverts the job of a failed deployment to its stable version, if the deployment asks
// for that, and reports whether it did. If the revert fails, the next leader tries again; other
// deployments do not wait for it.
func (p *Planner) autoRevert(ctx context.Context, d *cluster.Deployment) bool {
	snapshot, now := p.store.Snapshot(), time.Now()
	target := scheduler.PendingRevertVersion(d, snapshot.JobVersions(d.Namespace, d.JobID))
	if target == nil {
		return false
	}
	next := *target
	if config, err := snapshot.Autoscaling(); err == nil && config.Enabled && !config.DryRun {
		next = *target.KeepingScaled(snapshot.Job(d.Namespace, d.JobID))
	}
	next.Status, next.StatusDescription, next.Stable, next.VersionTag = "", "", false, nil
	eval := next.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerDeploymentWatcher, now)
	_, err := p.config.Apply(ctx, &state.RegisterJob{
		At: now.UnixNano(), Job: &next, Eval: &eval, Source: snapshot.Submission(d.Namespace, d.JobID, target.Version),
		EnforceIndex: true, JobModifyIndex: snapshot.Job(d.Namespace, d.JobID).JobModifyIndex,
	})
	if err != nil && ctx.Err() == nil && cluster.CodeOf(err) != cluster.CodeConflict { // a conflict means that the job was changed concurrently
		p.logger.Warn("cannot roll the job back to its stable version", "deployment", d.ID, "job", d.JobID, "err", err)
	}
	return err == nil
}
