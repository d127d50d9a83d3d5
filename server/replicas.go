// This file connects replicated volumes to the leader.

package server

import (
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/internal/storage/volumes"
	"github.com/cluster/cluster/server/state"
)

// manageReplicas is the leader's task for failovers, switchovers and rebuilds.
func (s *Server) manageReplicas(ctx context.Context) error {
	if s.config.CallNode == nil {
		return nil
	}
	return volumes.NewManager(s, volumes.NodeAPI(s.config.CallNode), s.logger).RunReplicas(ctx)
}

// distrustRecoveredReplicas stores the records of earlier epochs as unreported. It runs after the epoch
// is stored, and before the leader serves a request or schedules.
func (s *Server) distrustRecoveredReplicas(ctx context.Context) error {
	stale := replicas.FromOtherEpochs(s.Snapshot())
	if len(stale) == 0 {
		return nil
	}
	if err := s.backups.commitUnaudited(ctx, &state.SwapVolumes{At: time.Now().UnixNano(), Volumes: stale}); err != nil {
		return fmt.Errorf("reset the state of replicated volumes: %w", err)
	}
	return nil
}
