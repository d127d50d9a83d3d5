// This file reports whether the node can hold replicas.

package replica

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/agent/internal/storage/drbd"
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
		cluster.AttributeReplicaSpace: strconv.FormatInt(m.space.update(m.measureSpace()), 10)}
}

// measureSpace returns the bytes that the files of replicas can use in all, and those that are free.
// The file of an old copy is not available to others.
func (m *Manager) measureSpace() (space, free int64) {
	free = max(0, volume.Free(filepath.Dir(m.Dir)))
	return free + listedImageBytes(m.Dir), free
}

// HasUnreservedFiles reports whether dir has replicas on a file system that does not reserve their space.
func HasUnreservedFiles(dir string) bool {
	return listedImageBytes(dir) > 0 && drbd.IgnoresPreallocation(dir)
}

func listedImageBytes(dir string) (total int64) {
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		meta, _ := readMetadata(filepath.Join(dir, entry.Name()))
		if info, err := os.Stat(filepath.Join(dir, entry.Name(), imageFile)); err == nil && !meta.Unlisted {
			total += info.Size()
		}
	}
	return total
}

// A change of the space is reported once it exceeds both minSpaceChange and a share of the free space.
const minSpaceChange, spaceChangeShare = 128 << 20, 20

// reportedSpace is the value of cluster.AttributeReplicaSpace. Each change costs a Raft entry.
type reportedSpace struct{ bytes atomic.Int64 }

// update returns the value to report after a measurement.
func (r *reportedSpace) update(space, free int64) int64 {
	if last := r.bytes.Load(); last == 0 || max(space-last, last-space) > max(minSpaceChange, free/spaceChangeShare) {
		r.bytes.Store(space)
	}
	return r.bytes.Load()
}
