// This file waits until the containers of submitted jobs run, without waiting for their health.

package deploy

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/rollout"
	"github.com/cluster/cluster/server/api"
)

// AwaitStarted waits until the containers of the services have started, and those that they replace
// have stopped. It does not wait for a service that fails or finds no node, and that is not an error.
// After the timeout, it returns the services that are still starting. It takes no lock.
func (e *Engine) AwaitStarted(ctx context.Context, services []Service, timeout time.Duration) (starting []string, _ error) {
	deadline := time.Now().Add(timeout)
	for _, s := range services {
		for {
			state, err := e.readJobState(ctx, s.Job, true)
			if ctx.Err() != nil {
				return nil, ErrStoppedWaiting
			}
			if err != nil {
				return nil, err
			}
			if !isStarting(state, s) {
				break
			}
			if !time.Now().Before(deadline) {
				starting = append(starting, s.Name)
				break
			}
			next := nextWatch(state, nil)
			next.timeout = retryInterval
			e.awaitChange(ctx, s.Job.ID, next)
		}
	}
	return starting, nil
}

// isStarting reports whether containers of the service are about to start, or to be replaced.
func isStarting(s *rollout.State, service Service) bool {
	current := withService(service.Job, service.Name, rollout.Current(service.Job, s.Allocs))
	failed := s.HasEval(cluster.EvalBlocked)
	for _, a := range current {
		c := NewContainer("", a, service.Name, nil)
		if c.State == Created {
			return true
		}
		failed = failed || c.State == Restarting || c.ExitCode != 0
	}
	if s.HasEval(cluster.EvalPending) || slices.ContainsFunc(s.Allocs, rollout.IsStopping) {
		return true
	}
	outdated := func(a api.AllocListStub) bool {
		return a.JobVersion < service.Job.Version && a.ClientStatus == cluster.ClientRunning
	}
	return !failed && s.Deployment != nil && s.Deployment.Status == cluster.DeploymentRunning &&
		(len(current) < replicaCount(service.Job, service.Name) || slices.ContainsFunc(s.Allocs, outdated))
}
