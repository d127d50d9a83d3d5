// This file waits for containers to exit.

package deploy

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

var errExited = errors.New("a container has exited")

// AwaitFirstExit returns the first container of the services whose exit matches, even if it then restarts. It
// returns nil once all have exited without a match.
func (e *Engine) AwaitFirstExit(ctx context.Context, services []Service, matches func(Container) bool) (*Container, error) {
	found := make(chan Container, len(services))
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range services {
		group.Go(func() error {
			first, err := e.awaitMatchingExit(ctx, s, matches)
			if first == nil {
				return err
			}
			found <- *first
			return errExited
		})
	}
	if err := group.Wait(); err != errExited {
		return nil, err
	}
	return new(<-found), nil
}

func (e *Engine) awaitMatchingExit(ctx context.Context, s Service, matches func(Container) bool) (first *Container, err error) {
	wanted := replicaCount(s.Job, s.Name)
	_, err = e.awaitAllocs(ctx, s.Job.ID, func(allocs []api.AllocListStub) bool {
		allocs = withService(s.Job, s.Name, Latest(s.Job, slices.DeleteFunc(slices.Clone(allocs), func(a api.AllocListStub) bool {
			return a.JobVersion < s.Job.Version && (a.ClientStatus.Terminal() || a.DesiredStatus != cluster.DesiredRun)
		})))
		exited := 0
		for _, a := range allocs {
			c := NewContainer(e.config.Name, a, s.Name, nil)
			if (c.State == Exited || c.State == Restarting) && matches(c) {
				first = &c
				return true
			}
			if c.State == Exited {
				exited++
			}
		}
		return exited == len(allocs) && exited >= wanted
	})
	return first, err
}
