package planner

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// watchDeployments carries rollouts on: it judges progress and asks for the next step when one is due.
func (p *Planner) watchDeployments(ctx context.Context) error {
	p.autoRevertAll(ctx)
	for ctx.Err() == nil {
		snapshot, now := p.store.Snapshot(), time.Now()
		next := time.Time{}
		var nodes []scheduler.Node
		keys := []state.Key{state.TableKey(state.Deployments)}
		for deployment := range snapshot.ActiveDeployments() {
			if len(keys) == 1 { // the first: without any, nothing else is of interest
				nodes = p.overlay.nodes(snapshot, cluster.JobKey{})
				keys = append(keys, state.TableKey(state.Evals), state.TableKey(state.Allocs), state.TableKey(state.Nodes))
			}
			in := p.deploymentInput(snapshot, deployment, now)
			in.Nodes = nodes
			progress := scheduler.Watch(in)
			if !progress.Wake.IsZero() {
				next = Earlier(next, progress.Wake)
			}
			if err := p.recordProgress(ctx, deployment, progress, now); err != nil {
				return err
			}
			if progress.Deployment != nil {
				p.autoRevert(ctx, progress.Deployment)
			}
		}
		Await(ctx, p.store, snapshot.Index(), next, nil, keys...)
	}
	return nil
}

// deploymentInput is what a deployment is judged by.
func (p *Planner) deploymentInput(snapshot *state.Snapshot, d *cluster.Deployment, now time.Time) scheduler.Input {
	in := scheduler.Input{
		Now: now, Seed: randomSeed(), Deployment: d, SnapshotIndex: snapshot.Index(),
		Job:     snapshot.Job(d.Namespace, d.JobID),
		Allocs:  slices.Collect(snapshot.AllocsByJob(d.Namespace, d.JobID)),
		Standby: p.config.Understood(state.KindNumberAllocs) == nil,
		Roles:   p.config.Understood(state.KindCommitRoles) == nil,
	}
	in.ScalingEvents = snapshot.ScalingEvents(d.Namespace, d.JobID)
	for eval := range snapshot.EvalsByJob(d.Namespace, d.JobID) {
		if !eval.Done() {
			in.Evals = append(in.Evals, eval)
		}
	}
	return in
}

// recordProgress stores what became of a deployment, if anything did.
func (p *Planner) recordProgress(ctx context.Context, d *cluster.Deployment, progress scheduler.Progress, now time.Time) error {
	if progress.Deployment == nil && progress.Eval == nil {
		return nil
	}
	command := &state.UpsertDeployments{At: now.UnixNano()}
	if progress.Deployment != nil {
		command.Deployments = []cluster.Deployment{*progress.Deployment}
		if progress.Deployment.Status != d.Status {
			snapshot := p.store.Snapshot()
			_, remark := scheduler.GoesBack(progress.Deployment, snapshot.JobVersions(d.Namespace, d.JobID), slices.Collect(snapshot.DeploymentsByJob(d.Namespace, d.JobID)), state.SameSpec, now)
			progress.Deployment.StatusDescription += remark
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
	// Somebody may have failed the deployment meanwhile: that stands, and the state has marked the version all the same.
	if now := p.store.Snapshot().Deployment(d.ID); now == nil || now.Status != cluster.DeploymentFailed || before == nil || before.Stable {
		return nil
	}
	_, err := p.config.Apply(ctx, &state.MarkVersion{At: now.UnixNano(), Version: version, Stable: new(false)})
	if cluster.CodeOf(err) == cluster.CodeNotFound { // the job was purged
		return nil
	}
	return err
}

// autoRevertAll has jobs go back of which an earlier leader could only note that their deployments failed.
func (p *Planner) autoRevertAll(ctx context.Context) {
	snapshot := p.store.Snapshot()
	for d := range snapshot.Deployments() {
		if snapshot.LatestDeployment(d.Namespace, d.JobID) == d {
			p.autoRevert(ctx, d)
		}
	}
}

// autoRevert has the job of a deployment that has failed go back to the version that ran well, if the deployment says so. Where that cannot be it stays, and the next leader
// tries again: other rollouts do not wait for it. It reports whether the job went back.
func (p *Planner) autoRevert(ctx context.Context, d *cluster.Deployment) bool {
	snapshot, now := p.store.Snapshot(), time.Now()
	target := scheduler.BackTo(d, snapshot.JobVersions(d.Namespace, d.JobID))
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
	if err != nil && ctx.Err() == nil && cluster.CodeOf(err) != cluster.CodeConflict { // else somebody was faster
		p.logger.Warn("cannot roll the job back to its stable version", "deployment", d.ID, "job", d.JobID, "err", err)
	}
	return err == nil
}
