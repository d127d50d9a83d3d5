// This file shortens the time that containers get to stop.

package deploy

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// LimitStops kills the containers of the deployed services that still run timeout after the servers have
// told them to stop, until end is called. The engine's other methods can be used meanwhile. end warns if
// a container could not be killed.
//
// It cannot extend a task's kill timeout, which its node enforces.
func (e *Engine) LimitStops(ctx context.Context, timeout time.Duration) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	l := &stopLimiter{client: e.config.Client, query: e.query(), timeout: timeout, denied: make(chan error, 1)}
	for _, id := range e.JobIDs() {
		l.tasks.Go(func() { l.watch(ctx, id) })
	}
	return func() {
		cancel()
		l.tasks.Wait()
		select {
		case err := <-l.denied:
			e.warn(warning("%v: it had its full grace period to stop", err))
		default:
		}
	}
}

type stopLimiter struct {
	client  Client
	query   api.Query
	timeout time.Duration
	tasks   sync.WaitGroup
	denied  chan error // has the first denial
}

func (l *stopLimiter) watch(ctx context.Context, jobID string) {
	stopping := map[cluster.ID]bool{}
	for q := l.query; ctx.Err() == nil; {
		allocs, meta, err := l.client.JobAllocations(ctx, jobID, false, q)
		if isNotFound(err) {
			return
		}
		if q.Index = meta.Index; err != nil {
			timeutil.Sleep(ctx, retryInterval)
		}
		for _, a := range allocs {
			if rollout.IsStopping(a) && !stopping[a.ID] {
				stopping[a.ID] = true
				l.tasks.Go(func() { l.kill(ctx, a) })
			}
		}
	}
}

// kill ignores other errors than a denial, because the allocation has usually stopped by itself.
func (l *stopLimiter) kill(ctx context.Context, a api.AllocListStub) {
	if !timeutil.Sleep(ctx, l.timeout) {
		return
	}
	err := l.client.SignalAllocation(ctx, a.ID, cluster.AllocSignalRequest{Signal: "SIGKILL"}, l.query)
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		select {
		case l.denied <- fmt.Errorf("cannot kill %s: %w", a.Container(""), err):
		default:
		}
	}
}
