// This file removes the pushed images that a project no longer needs.

package deploy

import (
	"context"
	"errors"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// KeptImageTags is how many versions of a built image or of shipped files a deployment keeps for
// rollbacks.
const KeptImageTags = 5

// Prune removes the project's unused images, except for the newest keep tags of each name. Apply, Build
// and Down do that too.
func (e *Engine) Prune(ctx context.Context, keep int) error {
	return e.withLock(ctx, func(ctx context.Context) error { return e.pruneLocked(ctx, keep) })
}

func (e *Engine) pruneLocked(ctx context.Context, keep int) error {
	return errors.Join(e.removeUnusedImages(ctx, keep), e.saveRecord(ctx))
}

// planPrune also prunes an unchanged project, if an interrupted run has left images.
func (p *planner) planPrune(ctx context.Context) error {
	if p.bundle.OneOff != nil {
		return nil
	}
	if p.plan.Prune = p.plan.HasChanges(); p.plan.Prune {
		return nil
	}
	unused, err := p.unusedImages(ctx, p.plan.Record, KeptImageTags)
	p.plan.Prune = len(unused) > 0
	return err
}

// prune does not fail a deployment: the next one retries it.
func (a *applier) prune(ctx context.Context) error {
	if a.plan.Prune && !a.options.DeferCleanup {
		a.warnOfPrune(a.pruneLocked(ctx, KeptImageTags))
	}
	return nil
}

func (e *Engine) warnOfPrune(err error) {
	if err != nil {
		e.warn(warning("cannot remove the project's unused images: %v", err))
	}
}

func (e *Engine) removeUnusedImages(ctx context.Context, keep int) error {
	unused, err := e.unusedImages(ctx, e.record, keep)
	for _, name := range unused {
		failure := e.client.DeleteImage(ctx, e.config.Namespace, cluster.QualifyImageName(name), false)
		if failure == nil || isNotFound(failure) {
			e.record.ForgetPushed(name)
			e.emit(StepDone{ImageRemoved, name})
		} else if cluster.CodeOf(failure) != cluster.CodeRejected { // otherwise another job uses it
			err = failure
		}
	}
	return err
}

func (e *Engine) unusedImages(ctx context.Context, record project.Record, keep int) ([]string, error) {
	if len(project.UnusedImages(record, e.config.Namespace, keep, nil)) == 0 {
		return nil, nil
	}
	versions, err := e.neededJobVersions(ctx)
	if err != nil {
		return nil, err
	}
	return project.UnusedImages(record, e.config.Namespace, keep, versions), nil
}

// neededJobVersions returns, for each job of the project, the newest version, the last stable one
// before it, and those that allocations still run.
func (e *Engine) neededJobVersions(ctx context.Context) (needed []*cluster.Job, err error) {
	for _, id := range e.JobIDs() {
		versions, _, err := e.client.JobVersions(ctx, id, e.query())
		var allocs []api.AllocListStub
		if err == nil {
			allocs, _, err = e.client.JobAllocations(ctx, id, false, e.query())
		}
		if err != nil && !isNotFound(err) {
			return nil, err
		}
		stable := slices.IndexFunc(versions, func(v *cluster.Job) bool { return v.Stable && v != versions[0] })
		for i, v := range versions {
			if i == 0 || i == stable || slices.ContainsFunc(allocs, func(a api.AllocListStub) bool {
				return a.JobVersion == v.Version && a.ClientStatus == cluster.ClientRunning
			}) {
				needed = append(needed, v)
			}
		}
	}
	return needed, nil
}
