// This file waits for the containers of services to exit.

package deploy

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// AwaitExit waits until each container of the services has exited once, also if its restart policy
// starts it again, or has lost its node. Containers that have already exited count, and so do those
// that are still to be placed. The result has the exit codes.
func (e *Engine) AwaitExit(ctx context.Context, services []Service) ([]Container, error) {
	exited := make([][]Container, len(services))
	group, ctx := errgroup.WithContext(ctx)
	for i, s := range services {
		group.Go(func() (err error) {
			exited[i], err = e.awaitServiceExit(ctx, s)
			return err
		})
	}
	err := group.Wait()
	return slices.Concat(exited...), err
}

func (e *Engine) awaitServiceExit(ctx context.Context, s Service) (exited []Container, err error) {
	waiting, err := e.awaitReplicas(ctx, s)
	if err != nil {
		return nil, err
	}
	var removed error
	_, err = e.awaitAllocs(ctx, s.Job.ID, func(allocs []api.AllocListStub) bool {
		waiting = slices.DeleteFunc(waiting, func(before api.AllocListStub) bool {
			i := slices.IndexFunc(allocs, func(a api.AllocListStub) bool { return a.ID == before.ID })
			if i < 0 {
				removed = fmt.Errorf("wait for service %q: its container was removed, so the exit status is unknown", s.Name)
				return true
			}
			c, done := exitSince(e.config.Name, before, allocs[i], s.Name)
			if e.isOneOff(s.Job.ID) {
				c.Name = s.Job.ID
			}
			if done {
				exited = append(exited, c)
			}
			return done
		})
		return len(waiting) == 0
	})
	if err == nil {
		err = removed
	}
	return exited, err
}

// placementPoll limits each wait for a job's allocations, because stopping the job need not change them.
const placementPoll = 2 * time.Second

// awaitReplicas returns the allocations of the service's current version once all are placed, or its
// last ones if no more will be.
func (e *Engine) awaitReplicas(ctx context.Context, s Service) ([]api.AllocListStub, error) {
	for q := e.query(); ; {
		allocs, meta, err := e.client.JobAllocations(ctx, s.Job.ID, false, q)
		if err != nil {
			return nil, err
		}
		if current := withService(s.Job, s.Name, Current(s.Job, allocs)); len(current) >= replicaCount(s.Job, s.Name) {
			return current, nil
		}
		if s.Job.Stop || q.Index != 0 && s.Job.Status == cluster.JobStatusDead {
			return withService(s.Job, s.Name, Latest(s.Job, allocs)), nil
		}
		if s.Job, _, err = e.client.Job(ctx, s.Job.ID, e.query()); err != nil {
			return nil, err
		}
		q.Index, q.Wait = max(meta.Index, 1), placementPoll
	}
}

// exitSince reports whether the service's container has exited, or has done so between two states of
// its allocation.
func exitSince(project string, before, now api.AllocListStub, service string) (Container, bool) {
	c, state := NewContainer(project, now, service, nil), now.TaskStates[service]
	var seen int64
	if events := before.TaskStates[service].Events; len(events) > 0 {
		seen = events[len(events)-1].Time
	}
	for _, event := range state.Events {
		if code, exited := exitCodeOf(event); exited && event.Time > seen {
			c.ExitCode, c.State = code, Exited
			break
		}
	}
	return c, c.State == Exited || c.State == Lost
}

// exitCodeOf returns the exit code in an event, as Docker reports it, and false for other events.
func exitCodeOf(e cluster.TaskEventView) (code int, exited bool) {
	switch {
	case e.Type != cluster.EventTerminated.String() || e.Facts == nil:
		return 0, false
	case e.Facts.Signal != 0:
		return 128 + e.Facts.Signal, true
	}
	return e.Facts.ExitCode, true
}
