// This file stops and removes jobs.

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// Stop stops jobs before those that they depend on, with the runs of periodic ones, and waits for that. It
// takes no lock, so that it also works during a deployment that hangs.
func (e *Engine) Stop(ctx context.Context, ids []string) error { return e.stopInOrder(ctx, ids, false) }

// stopInOrder removes no job before all have stopped. Otherwise a route that still runs could get the
// requests for a removed one.
func (e *Engine) stopInOrder(ctx context.Context, ids []string, remove bool) error {
	waves := project.StopOrder(e.withoutRuns(ids), e.record.DependsOn)
	for _, wave := range waves {
		for _, id := range wave {
			if err := e.deregister(ctx, id, false); err != nil {
				return fmt.Errorf("stop service %q: %w", e.serviceName(id), err)
			}
		}
		for _, id := range wave {
			if err := cmp.Or(e.awaitStopped(ctx, id), e.endRuns(ctx, id, false)); err != nil {
				return fmt.Errorf("stop service %q: %w", e.serviceName(id), err)
			}
			if !remove {
				e.emit(ServiceChanged{e.serviceName(id), ServiceStopped})
			}
		}
	}
	if !remove {
		return nil
	}
	for _, id := range slices.Concat(waves...) {
		if err := e.removeJob(ctx, id); err != nil {
			return fmt.Errorf("remove service %q: %w", e.serviceName(id), err)
		}
		e.emit(ServiceChanged{e.serviceName(id), ServiceRemoved})
	}
	return nil
}

func (e *Engine) deregister(ctx context.Context, id string, purge bool) error {
	if _, err := e.client.DeregisterJob(ctx, id, purge, e.query()); !isNotFound(err) {
		return err
	}
	return nil
}

// awaitStopped returns when no allocation of a stopped job runs on a reachable node. It fails if the
// job is started again before that.
func (e *Engine) awaitStopped(ctx context.Context, id string) error {
	for q := e.query(); ; {
		allocs, meta, err := e.client.JobAllocations(ctx, id, false, q)
		if err != nil || !slices.ContainsFunc(allocs, rollout.IsLive) {
			return err
		}
		job, _, err := e.client.Job(ctx, id, e.query())
		if err != nil && !isNotFound(err) {
			return err
		}
		if err == nil && !job.Stop {
			return cluster.Errorf(cluster.CodeRejected, "another command has started job %q again", id)
		}
		q.Index, q.Wait = meta.Index, watchTimeout
	}
}

// AwaitFinished returns when the allocation of a job no longer runs on a reachable node.
func (e *Engine) AwaitFinished(ctx context.Context, job string, alloc cluster.ID) error {
	_, err := e.awaitAllocs(ctx, job, func(all []api.AllocListStub) bool {
		return !slices.ContainsFunc(all, func(a api.AllocListStub) bool { return a.ID == alloc && rollout.IsLive(a) })
	})
	return err
}

// awaitAllocs returns the job's allocations once done is true of them.
func (e *Engine) awaitAllocs(ctx context.Context, id string, done func([]api.AllocListStub) bool) ([]api.AllocListStub, error) {
	for q := e.query(); ; {
		allocs, meta, err := e.client.JobAllocations(ctx, id, false, q)
		if err != nil || done(allocs) {
			return allocs, err
		}
		q.Index = meta.Index
	}
}

// removeJob removes a stopped job with its runs and secrets. The job goes last, because it is how the run
// after an interruption finds the rest.
func (e *Engine) removeJob(ctx context.Context, id string) error {
	if err := e.endRuns(ctx, id, true); err != nil {
		return err
	}
	err := e.forgetJob(ctx, id)
	if err == nil && e.lock != nil {
		err = e.saveRecord(ctx)
	}
	if err != nil && cluster.CodeOf(err) != cluster.CodeForbidden { // that would keep the job forever
		return err
	}
	return cmp.Or(e.deregister(ctx, id, true), err)
}

// forgetJob removes the secrets of a job, and its entries in the record.
func (e *Engine) forgetJob(ctx context.Context, id string) error {
	err := e.removeSecrets(ctx, id)
	if err == nil || cluster.CodeOf(err) == cluster.CodeForbidden { // a retry would not help
		e.record.ForgetJob(id)
	}
	return err
}
