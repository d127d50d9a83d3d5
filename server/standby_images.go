// This file connects standby images to the server.

package server

import (
	"context"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/standbyimages"
)

// ServiceImageStatus returns whether a node may get a service's image, and should keep it.
func (s *Server) ServiceImageStatus(node cluster.ID, image api.ServiceImage) api.ServiceImageStatus {
	return standbyimages.NewView(s.Snapshot(), s.nodes.membersByID()).Status(node, image)
}

// assignStandbyImages is the leader's task that tells nodes which images to fetch in advance.
func (s *Server) assignStandbyImages(ctx context.Context) error {
	if s.config.CallNode == nil {
		return nil
	}
	return standbyimages.Run(ctx, standbyimages.Config{Store: s.store, Members: s.nodes.membersByID, CallNode: s.config.CallNode, Logger: s.logger})
}
