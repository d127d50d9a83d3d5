// This file connects shared volumes to the leader.

package server

import (
	"context"

	"github.com/cluster/cluster/server/internal/storage/volumes"
)

// manageShares is the leader's task for the claims of shared volumes, and for moves between classes.
func (s *Server) manageShares(ctx context.Context) error {
	if s.config.CallNode == nil {
		return nil
	}
	return volumes.NewManager(s, volumes.NodeAPI(s.config.CallNode), s.logger).RunShares(ctx, s.liveness.leases.lastAcknowledged)
}
