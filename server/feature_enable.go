package server

import (
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// featureCheckInterval is between two looks at whether all servers understand what a cluster of older ones does without.
const featureCheckInterval = time.Second

// enableFeatures gives a cluster that older servers founded what it does without, as soon as all of its servers understand it. It returns when nothing
// is missing, or ctx ends. For the leader.
func (s *Server) enableFeatures(ctx context.Context) error {
	for _, establish := range []func(context.Context) (done bool, err error){s.enableAllocNumbering, s.initSigningKey} {
		for ctx.Err() == nil {
			done, err := establish(ctx)
			if err != nil {
				return err
			}
			if done {
				break
			}
			planner.Pause(ctx, featureCheckInterval)
		}
	}
	return nil
}

// enableAllocNumbering has no short ID of an allocation come back, see state.NumberAllocs. done is false while a server does not understand
// it. For the leader.
func (s *Server) enableAllocNumbering(ctx context.Context) (done bool, err error) {
	command := &state.NumberAllocs{At: time.Now().UnixNano(), Key: randomSeed(), Epoch: s.Epoch()}
	if s.Snapshot().Numbered(command.Epoch) {
		return true, nil
	}
	if s.checkCommandSupported(command) != nil {
		return false, nil
	}
	if _, err := s.Apply(ctx, command); err != nil {
		return false, fmt.Errorf("number allocations: %w", err)
	}
	return true, nil
}
