// This file prepares tasks for a host shutdown, which stops them after the agent has exited.

package work

import (
	"context"
	"time"
)

// StopPolicies stores how a host shutdown stops each task. It is safe for concurrent use.
type StopPolicies interface {
	// SetStopPolicy replaces the policy of a running task, and ignores any other. signal is "" if
	// neither the job nor the driver names one.
	SetStopPolicy(ctx context.Context, id, signal string, gracePeriod time.Duration) error
}

// stopPolicy is the kill_signal and effective kill_timeout or grace_period of one attempt of a task.
type stopPolicy struct {
	attempt     int
	signal      string
	gracePeriod time.Duration
}

// syncStopPolicies publishes the policies that are new or have changed. They are not a part of a
// task's start, because an in-place update or an agent restart can change them while it runs.
func (r *allocRunner) syncStopPolicies(ctx context.Context, state allocState) {
	store := r.node.config.StopPolicies
	if store == nil {
		return
	}
	for i, t := range r.rec.Tasks {
		policy := stopPolicy{t.Attempt, r.rec.spec(i).KillSignal, state.killTimeout(i)}
		if t.Stage != stageRunning || r.ops[i].publishing || r.ops[i].published == policy {
			continue
		}
		r.ops[i].published, r.ops[i].publishing = policy, true
		d, id := r.driver(r.rec.spec(i)), taskID(r.id, t.Name, t.Attempt)
		r.runAsync(ctx, func() {
			err := store.SetStopPolicy(ctx, id, stopSignalName(ctx, d, id, policy.signal), policy.gracePeriod)
			if err != nil && ctx.Err() == nil {
				r.log.Warn("cannot record the stop signal and grace period; a host shutdown may use the defaults", "task", t.Name, "err", err)
			}
		}, func() { r.ops[i].publishing = false })
	}
}
