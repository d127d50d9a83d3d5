// This file connects the node to the replicas of replicated volumes.

package work

import (
	"context"
	"maps"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work/internal/nodevolumes"
	"github.com/cluster/cluster/cluster"
)

// Replicas manages the node's replicas of replicated volumes. It is safe for concurrent use.
type Replicas interface {
	nodevolumes.Replicas
	// Open is called first. local has the node's local volumes.
	Open(host ReplicaHost, local *volume.Manager)
	// Attributes returns the node attributes about replication. "" removes an attribute.
	Attributes(context.Context) map[string]string
}

// ReplicaHost is what replicas need from their node. Its methods do not block.
type ReplicaHost interface {
	// InUse reports whether a task may have the volume mounted.
	InUse(cluster.Volume) bool
	// FailUsers makes the allocations of such tasks fail, so that they are rescheduled.
	FailUsers(v cluster.Volume, reason string)
	// Publish registers the volumes and replicas that are on the disk.
	Publish()
}

// fingerprintStorage updates the attributes about replication, and those of Config.DetectAttributes.
func (n *Node) fingerprintStorage(ctx context.Context) {
	if n.config.Replicas != nil {
		n.setAttributes(ctx, n.config.Replicas.Attributes(ctx))
	}
	if n.config.DetectAttributes != nil {
		n.setAttributes(ctx, n.config.DetectAttributes(ctx))
	}
}

// SetAttributes changes node attributes and reports them to the servers. "" removes an attribute. It
// does not block.
func (n *Node) SetAttributes(attributes map[string]string) {
	n.setAttributes(context.Background(), attributes)
}

func (n *Node) setAttributes(ctx context.Context, attributes map[string]string) {
	n.updateSelf(func(self *cluster.Node) (*cluster.Node, bool) {
		next := *self
		next.Attributes = maps.Clone(self.Attributes)
		for key, value := range attributes {
			if next.Attributes[key] = value; value == "" {
				delete(next.Attributes, key)
			}
		}
		return &next, ctx.Err() == nil && !maps.Equal(self.Attributes, next.Attributes)
	})
}

// mountsVolumes reports whether a task may have been started with a volume. An agent that has restarted
// cannot tell for a task that was starting, so it assumes that of a stopping allocation.
func (r *allocRunner) mountsVolumes() bool {
	rec := r.record()
	for i, t := range rec.Tasks {
		if rec.group().MountsPersistentVolume(rec.spec(i)) && (t.StartedAt != 0 || t.Stage == stageStarting && rec.isStopping()) {
			return true
		}
	}
	return r.passedVolumes.Load()
}

// failForVolume forces the allocation to stop. It does not block.
func (r *allocRunner) failForVolume(reason string) {
	r.volumeFenced.Store(&reason)
	r.wakeUp()
}

// releaseVolumes ends the setup's use of its volumes, once the driver has mounted them.
func (s *taskSetup) releaseVolumes() {
	s.unpinSubpaths()
	for _, v := range s.volumes {
		v.Release()
	}
	s.volumes = nil
}
