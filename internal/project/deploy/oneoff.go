// This file runs a one-off job. It takes no lock, because nothing else uses the job or its variable.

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

// OneOff is the job of a Bundle.OneOff.
type OneOff struct {
	Job *cluster.Job // must not be modified

	engine   *Engine
	selected *selectedJob
}

// OneOff returns the project's one-off job, which has not been submitted. A plan for it must have been
// applied; since then, its ID and command may have changed.
func (e *Engine) OneOff(ctx context.Context, in Input) (*OneOff, error) {
	t := &translation{Engine: e, in: in, request: project.Request{NoDependencies: true}}
	if err := t.translate(e.record); err != nil {
		return nil, err
	}
	j := t.selected[0]
	if !j.oneOff {
		return nil, fmt.Errorf("project %q has no one-off job", e.config.Name)
	}
	return &OneOff{j.spec, e, j}, t.readSecrets(ctx, j)
}

// CanRun reports whether the servers accept the job, and a node can run it.
func (o *OneOff) CanRun(ctx context.Context) (bool, error) {
	plan, err := o.engine.client.PlanJob(ctx, o.Job, false)
	if isRefusal(err) {
		return false, nil
	}
	return err == nil && len(plan.FailedTGAllocs) == 0, err
}

// Submit stores the job's secrets, and registers it.
func (o *OneOff) Submit(ctx context.Context) error { return o.engine.submit(ctx, o.selected, 0) }

// Await returns the job's allocation once done is true of it.
func (o *OneOff) Await(ctx context.Context, done func(api.AllocListStub) bool) (api.AllocListStub, error) {
	allocs, err := o.engine.awaitAllocs(ctx, o.Job.ID, func(all []api.AllocListStub) bool { return slices.ContainsFunc(all, done) })
	if err != nil {
		return api.AllocListStub{}, err
	}
	return allocs[slices.IndexFunc(allocs, done)], nil
}

// Finish stops the job if it was submitted, and removes its secrets. With remove, it also purges the job.
func (o *OneOff) Finish(ctx context.Context, remove bool) error {
	e, id := o.engine, o.Job.ID
	_, err := e.client.DeregisterJob(ctx, id, false, e.query())
	if err == nil {
		err = e.awaitStopped(ctx, id)
	}
	switch {
	case err == nil && remove:
		return e.removeJob(ctx, id)
	case isNotFound(err):
		err = nil
	}
	return errors.Join(err, e.removeSecrets(ctx, id))
}
