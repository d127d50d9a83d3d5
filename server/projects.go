// This file connects projects to the server.

package server

import (
	"context"

	"github.com/cluster/cluster/server/internal/projects"
)

// ProjectChecks returns the schedule of polls, which only the leader follows.
func (s *Server) ProjectChecks() *projects.Checks { return &s.projectChecks }

// deployProjects is the leader's task that polls repositories and starts runs.
func (s *Server) deployProjects(ctx context.Context) error {
	if s.config.CallNode == nil {
		return nil
	}
	return projects.Deploy(ctx, projects.Config{Store: s.store, Apply: s.Apply, ApplyWithoutAdmission: s.applyWithoutAdmission,
		Sealer: s, Open: s.dataKeys.Open, CallNode: s.config.CallNode, Checks: &s.projectChecks, Logger: s.logger, ClusterTime: s.Time})
}
