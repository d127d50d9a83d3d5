// This file connects test restores to the leader.

package server

import (
	"context"

	"github.com/cluster/cluster/server/internal/storage/volumes"
)

// BackupTester returns the queue of test restores, which only the leader runs.
func (s *Server) BackupTester() *volumes.Tester { return &s.backupTester }

// testBackups is the leader's task for requested and scheduled test restores.
func (s *Server) testBackups(ctx context.Context) error {
	if s.config.CallNode == nil {
		return nil
	}
	return s.backupTester.Run(ctx, volumes.NewManager(s, volumes.NodeAPI(s.config.CallNode), s.logger))
}
