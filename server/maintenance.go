// This file connects node maintenance and rolling reboots to the server.

package server

import (
	"context"

	"github.com/cluster/cluster/server/internal/maintenance/controller"
)

// Maintenance returns the controller that serves requests for maintenance and reboots.
func (s *Server) Maintenance() *controller.Controller {
	return &controller.Controller{Store: s.store, Apply: s.Apply, ApplyAll: s.applyAll, Members: s.nodes.membersByID, Removed: s.Removed,
		Health: s.AutopilotHealth, Transfer: s.Transfer, CallNode: s.config.CallNode, Planner: s.planner, NodeEvals: EvalsForNode, Logger: s.logger}
}

// runMaintenance is the leader's task that advances maintenance and reboots.
func (s *Server) runMaintenance(ctx context.Context) error {
	if s.config.CallNode == nil {
		return nil
	}
	return s.Maintenance().Run(ctx)
}
