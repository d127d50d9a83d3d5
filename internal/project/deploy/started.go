// This file waits until the containers of submitted jobs run, without waiting for their health.

package deploy

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// AwaitStarted waits until the containers of the services have started, and those that they replace
// have stopped. It does not wait for a service that fails or finds no node, and that is not an error.
// After the timeout, it returns the services that are still starting. It takes no lock.
func (e *Engine) AwaitStarted(ctx context.Context, services []Service, timeout time.Duration) (starting []string, _ error) {
	deadline := time.Now().Add(timeout)
	for _, s := range services {
		for {
			state, err := e.readJobState(ctx, &startingJob{id: s.Job.ID, job: s.Job, rollout: true})
			if ctx.Err() != nil {
				return nil, ErrStoppedWaiting
			}
			if isNotFound(err) || err == nil && !state.isStarting(s) {
				break
			}
			if err != nil {
				return nil, err
			}
			if !time.Now().Before(deadline) {
				starting = append(starting, s.Name)
				break
			}
			next := state.nextWatch(nil)
			next.timeout = retryInterval
			e.awaitChange(ctx, s.Job.ID, next)
		}
	}
	return starting, nil
}

// isStarting reports whether containers of the service are about to start, or to be replaced.
func (s *jobState) isStarting(service Service) bool {
	current := withService(service.Job, service.Name, Current(service.Job, s.allocs))
	failed := s.hasEval(cluster.EvalBlocked)
	for _, a := range current {
		c := NewContainer("", a, service.Name, nil)
		if c.State == Created {
			return true
		}
		failed = failed || c.State == Restarting || c.ExitCode != 0
	}
	stopping := func(a api.AllocListStub) bool {
		return a.DesiredStatus != cluster.DesiredRun && !a.ClientStatus.Terminal() && a.ClientStatus != cluster.ClientUnknown
	}
	if s.hasEval(cluster.EvalPending) || slices.ContainsFunc(s.allocs, stopping) {
		return true
	}
	outdated := func(a api.AllocListStub) bool {
		return a.JobVersion < service.Job.Version && a.ClientStatus == cluster.ClientRunning
	}
	return !failed && s.deployment != nil && s.deployment.Status == cluster.DeploymentRunning &&
		(len(current) < replicaCount(service.Job, service.Name) || slices.ContainsFunc(s.allocs, outdated))
}
