// This file fetches the records of volumes whose metadata is damaged.

package nodevolumes

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

const rebuildRetryDelay = 2 * time.Second

// RebuildDamaged rebuilds damaged volume metadata, until none is left or ctx is done.
func (m *Manager) RebuildDamaged(ctx context.Context) {
	if m.store == nil || m.migrator == nil {
		return
	}
	for self := m.host.Self().ID; len(m.store.Damaged()) > 0 && ctx.Err() == nil; timeutil.Sleep(ctx, rebuildRetryDelay) {
		for _, id := range m.store.Damaged() {
			known, err := m.migrator.MoveVolume(ctx, self, cluster.Volume{ID: id}, cluster.VolumeLook)
			if err != nil {
				continue
			}
			switch err := m.store.Rebuild(id, known, self); { // waiting tasks report other errors
			case err == nil:
				m.log.Warn("rebuilt a volume's damaged metadata from the cluster state", "volume", known.Name)
				m.Publish()
				m.migrations.notify()
			case cluster.CodeOf(err) == cluster.CodeNotFound:
				m.log.Error("cannot rebuild a volume's damaged metadata", "volume", id, "err", err)
			}
		}
	}
}
