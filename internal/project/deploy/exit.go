// This file waits for the containers of services to exit.

package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// ExitOptions configures AwaitExit.
type ExitOptions struct {
	// Follow also waits for containers that restart after an exit, and for those that replace them.
	Follow bool
	// OnExit gets each container that exits or loses its node. Calls are not concurrent.
	OnExit func(Container)
}

// AwaitExit waits until each container of the services has exited once, also if its restart policy
// starts it again, or has lost its node. Containers that have already exited count, and so do those
// that are still to be placed.
func (e *Engine) AwaitExit(ctx context.Context, services []Service, o ExitOptions) error {
	var mu sync.Mutex
	report := func(c Container) {
		mu.Lock()
		defer mu.Unlock()
		o.OnExit(c)
	}
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range services {
		if !s.Job.IsTemplate() { // it never gets containers of its own
			group.Go(func() error { return e.awaitServiceExit(ctx, s, o.Follow, report) })
		}
	}
	return group.Wait()
}

func (e *Engine) awaitServiceExit(ctx context.Context, s Service, follow bool, report func(Container)) error {
	first, err := e.awaitReplicas(ctx, s)
	if err != nil {
		return err
	}
	w := newExitWatch(e.config.Name, s, first, follow)
	var removed error
	_, err = e.awaitAllocs(ctx, s.Job.ID, func(allocs []api.AllocListStub) bool {
		var exits []Container
		exits, removed = w.next(allocs)
		for _, c := range exits {
			if e.isOneOff(s.Job.ID) {
				c.Name = s.Job.ID
			}
			report(c)
		}
		return removed != nil || len(w.containers) == 0
	})
	return cmp.Or(err, removed)
}

// exitWatch finds the exits of a service's containers in successive lists of its job's allocations.
type exitWatch struct {
	project    string
	service    Service
	follow     bool // see ExitOptions
	containers []*watchedContainer
	newest     uint64 // the highest CreateIndex of an allocation that has been watched
}

type watchedContainer struct {
	allocID  cluster.ID
	seen     int64 // the time of the last event that needs no report
	reported bool
}

func newExitWatch(project string, s Service, allocs []api.AllocListStub, follow bool) *exitWatch {
	w := &exitWatch{project: project, service: s, follow: follow}
	for _, a := range allocs {
		c := &watchedContainer{allocID: a.ID}
		restarting := NewContainer(project, a, s.Name, nil).State == Restarting
		for _, event := range a.TaskStates[s.Name].Events {
			if _, exited := exitCodeOf(event); event.Type == cluster.EventStarted.String() || exited && !(follow && restarting) {
				c.seen = event.Time
			}
		}
		w.containers, w.newest = append(w.containers, c), max(w.newest, a.CreateIndex)
	}
	return w
}

// next returns the exits since the last call, and forgets the containers that need no more waiting.
func (w *exitWatch) next(allocs []api.AllocListStub) (exits []Container, err error) {
	if known := w.newest; w.follow {
		for _, a := range withService(w.service.Job, w.service.Name, allocs) {
			if a.CreateIndex > known {
				w.containers, w.newest = append(w.containers, &watchedContainer{allocID: a.ID}), max(w.newest, a.CreateIndex)
			}
		}
	}
	w.containers = slices.DeleteFunc(w.containers, func(watched *watchedContainer) bool {
		i := slices.IndexFunc(allocs, func(a api.AllocListStub) bool { return a.ID == watched.allocID })
		if i < 0 {
			err = fmt.Errorf("wait for service %q: its container was removed, so the exit status is unknown", w.service.Name)
			return true
		}
		now := NewContainer(w.project, allocs[i], w.service.Name, nil)
		for _, event := range allocs[i].TaskStates[w.service.Name].Events {
			if code, exited := exitCodeOf(event); exited && event.Time > watched.seen {
				c := now
				c.State, c.ExitCode = Exited, code
				if exits, watched.seen, watched.reported = append(exits, c), event.Time, true; !w.follow {
					return true
				}
			}
		}
		if now.State == Lost || now.State == Exited && !watched.reported {
			exits = append(exits, now)
		}
		return now.State == Lost || now.State == Exited
	})
	return exits, err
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
		current := withService(s.Job, s.Name, rollout.Current(s.Job, allocs))
		if len(current) >= replicaCount(s.Job, s.Name) {
			return current, nil
		}
		if s.Job.Stop || q.Index != 0 && s.Job.Status == cluster.JobStatusDead {
			return withService(s.Job, s.Name, rollout.Latest(s.Job, allocs)), nil
		}
		if s.Job, _, err = e.client.Job(ctx, s.Job.ID, e.query()); err != nil {
			return nil, err
		}
		q.Index, q.Wait = max(meta.Index, 1), placementPoll
	}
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
