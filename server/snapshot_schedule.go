// This file gives the agent the stored policy for cluster snapshots.

package server

import (
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
)

// SnapshotSchedule returns the stored policy for cluster snapshots with its passphrase and its
// destination's credentials, or nil if there is none.
func (s *Server) SnapshotSchedule() (*api.SnapshotSchedule, error) {
	return backups.SnapshotSchedule(s.Snapshot(), s)
}
