// This file runs the leader's scheduling on a fork of the state, for predictions.

package planner

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// Simulation plans the evaluations of a fork as the leader would, with a simulated clock. It is not safe
// for concurrent use.
type Simulation struct {
	fork    *state.Fork
	planner *Planner
	blocked blockedEvals
}

// NewSimulation returns a simulation of the fork. members and understood are as in Config.
func NewSimulation(fork *state.Fork, members map[cluster.ID]cluster.Member, understood func(state.Kind) error, logger *slog.Logger) *Simulation {
	return &Simulation{fork: fork, planner: New(Config{
		Members:      func() map[cluster.ID]cluster.Member { return members },
		Acknowledged: func(cluster.ID) time.Time { return time.Time{} }, // Round sets the durations
		Understood:   understood,
		Logger:       logger,
	})}
}

// Round plans the evaluations that are due, in queue order, and applies the plans to the fork. silent is
// the time since the last heartbeat of the nodes that are not alive. It returns when the next delayed
// evaluation is due, or zero. It plans nothing while the evaluation broker is paused.
func (s *Simulation) Round(ctx context.Context, now time.Time, silent time.Duration) (next time.Time, _ error) {
	if s.fork.Snapshot().IsEvalBrokerPaused() {
		return time.Time{}, nil
	}
	due, next := s.planner.dueEvals(s.fork.Snapshot(), &s.blocked, now)
	for _, queued := range due {
		if err := ctx.Err(); err != nil {
			return next, err
		}
		snapshot := s.fork.Snapshot()
		eval := snapshot.Eval(queued.ID)
		if eval.Done() { // an earlier plan of its job has canceled it
			continue
		}
		in := s.planner.schedulerInput(snapshot, eval)
		in.Now = now
		for i := range in.Nodes {
			if !in.Nodes[i].Alive() {
				in.Nodes[i].Silent = silent
			}
		}
		plan := s.planner.schedule(in)
		if isNoopRetry(&plan, eval) {
			s.blocked.recordFailure(eval.ID, snapshot.Index(), time.Time{}) // without a backoff
			continue
		}
		if _, err := s.fork.Apply(&state.CommitPlan{At: now.UnixNano(), Seed: randomSeed(), Plan: plan}); err != nil {
			return next, fmt.Errorf("apply plan of job %q: %w", eval.JobID, err)
		}
	}
	return next, nil
}
