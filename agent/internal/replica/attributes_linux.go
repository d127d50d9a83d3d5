// This file reports whether the node can hold replicas.

package replica

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/cluster/cluster/agent/internal/drbd"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
)

const probeTimeout = 20 * time.Second

// Attributes returns the node attributes about replication. Those that do not apply are "".
func (m *Manager) Attributes(ctx context.Context) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	version, err := drbd.Probe(ctx, m.Dir)
	if err == nil {
		err = m.Tunnel.ReplicationSupport()
	}
	if err != nil {
		return map[string]string{cluster.AttributeReplication: "", cluster.AttributeReplicationObstacle: err.Error()}
	}
	return map[string]string{cluster.AttributeReplication: version, cluster.AttributeReplicationObstacle: "",
		cluster.AttributeReplicaSpace: strconv.FormatInt(m.space(), 10)}
}

// measureSpace returns the bytes that the files of replicas can use in all.
func (m *Manager) measureSpace() int64 {
	space := max(0, volume.Free(filepath.Dir(m.Dir)))
	entries, _ := os.ReadDir(m.Dir)
	for _, entry := range entries {
		if info, err := os.Stat(filepath.Join(m.Dir, entry.Name(), imageFile)); err == nil {
			space += info.Size()
		}
	}
	return space
}
