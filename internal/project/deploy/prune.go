// This file removes the pushed images that a project no longer needs.

package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// KeptImageTags is how many versions of a built image or of shipped files a deployment keeps, even if no
// stored version of a job uses them.
const KeptImageTags = 5

// pruneLocked removes the project's unused images, except for the newest keep tags of each name.
func (e *Engine) pruneLocked(ctx context.Context, keep int) error {
	return errors.Join(e.removeUnusedImages(ctx, keep), e.saveRecord(ctx))
}

// planPrune also prunes an unchanged project, if an interrupted run has left images or pins.
func (p *planner) planPrune(ctx context.Context) error {
	if p.bundle.OneOff != nil {
		return nil
	}
	record := p.plan.Record
	needsPrune := func(versions []*cluster.Job) bool {
		return len(project.StalePins(record, p.bundle, versions))+len(project.UnusedImages(record, KeptImageTags, versions)) > 0
	}
	if p.plan.Prune = p.plan.HasChanges(); p.plan.Prune || !needsPrune(nil) {
		return nil
	}
	versions, err := p.keptVersions(ctx)
	p.plan.Prune = needsPrune(versions)
	return err
}

// prune does not fail a deployment: the next one retries it.
func (a *applier) prune(ctx context.Context) error {
	if !a.plan.Prune || a.options.DeferCleanup {
		return nil
	}
	err := runSteps(ctx, a.LoadJobs, a.forgetRemovedJobs, a.forgetStalePins)
	if err == nil {
		err = a.pruneLocked(ctx, KeptImageTags)
	}
	a.warnOfPrune(err)
	return nil
}

// forgetStalePins stores the record at once, because it must never pin an image that was removed.
func (a *applier) forgetStalePins(ctx context.Context) error {
	if len(project.StalePins(a.record, a.bundle, nil)) == 0 {
		return nil
	}
	versions, err := a.keptVersions(ctx)
	if err != nil {
		return err
	}
	for _, name := range project.StalePins(a.record, a.bundle, versions) {
		delete(a.record.Images, name)
	}
	return a.saveRecord(ctx)
}

func (e *Engine) warnOfPrune(err error) {
	if err != nil {
		e.warn(warning("cannot remove the project's unused images: %v", err))
	}
}

func (e *Engine) removeUnusedImages(ctx context.Context, keep int) error {
	if len(project.UnusedImages(e.record, keep, nil)) == 0 {
		return nil
	}
	versions, err := e.keptVersions(ctx)
	if err != nil {
		return err
	}
	for _, name := range project.UnusedImages(e.record, keep, versions) {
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

// keptVersions returns the versions of the project's jobs whose images are kept.
func (e *Engine) keptVersions(ctx context.Context) (kept []*cluster.Job, _ error) {
	for _, id := range e.JobIDs() {
		history, err := e.readHistory(ctx, id)
		if err != nil {
			return nil, err
		}
		kept = append(kept, history.KeepImages()...)
	}
	return kept, nil
}

// readHistory returns an empty history for a job that does not exist.
func (e *Engine) readHistory(ctx context.Context, id string) (project.JobHistory, error) {
	versions, _, err := e.client.JobVersions(ctx, id, e.query())
	var allocs []api.AllocListStub
	if err == nil {
		allocs, _, err = e.client.JobAllocations(ctx, id, false, e.query())
	}
	if err != nil && !isNotFound(err) {
		return project.JobHistory{}, fmt.Errorf("read the versions of job %q: %w", id, err)
	}
	return project.NewJobHistory(versions, func(version uint64) bool {
		return slices.ContainsFunc(allocs, func(a api.AllocListStub) bool { return a.JobVersion == version && !a.ClientStatus.Terminal() })
	}), nil
}
