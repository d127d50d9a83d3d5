// This file enables new features in an upgraded cluster once all servers support them.

package server

import (
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/state"
)

// featureCheckInterval is the time between checks whether all servers support a feature that is not
// enabled yet.
const featureCheckInterval = time.Second

// enableFeatures enables the features that a cluster bootstrapped by older servers lacks, as soon
// as all servers support them. It returns when all are enabled or ctx is done. It runs on the
// leader.
func (s *Server) enableFeatures(ctx context.Context) error {
	for _, establish := range []func(context.Context) (done bool, err error){s.enableAllocNumbering, s.ca.initSigningKey} {
		for ctx.Err() == nil {
			done, err := establish(ctx)
			if err != nil {
				return err
			}
			if done {
				break
			}
			timeutil.Sleep(ctx, featureCheckInterval)
		}
	}
	return nil
}

// enableAllocNumbering ensures that short allocation IDs are not reused; see state.NumberAllocs.
// done is false while some server does not support it. It runs on the leader.
func (s *Server) enableAllocNumbering(ctx context.Context) (done bool, err error) {
	command := &state.NumberAllocs{At: time.Now().UnixNano(), Key: randomSeed(), Epoch: s.Epoch()}
	if s.Snapshot().Numbered(command.Epoch) {
		return true, nil
	}
	if s.autopilot.checkCommandSupported(command) != nil {
		return false, nil
	}
	if _, err := s.Apply(ctx, command); err != nil {
		return false, fmt.Errorf("number allocations: %w", err)
	}
	return true, nil
}
