// This file connects the node to shared volumes.

package work

import (
	"context"
	"time"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/agent/work/internal/nodevolumes"
	"github.com/cluster/cluster/cluster"
)

// Shares manages the node's use of shared volumes. It is safe for concurrent use.
type Shares interface {
	nodevolumes.Shares
	// Open is called first. local has the node's local volumes, and boot identifies the host's boot.
	Open(host ShareHost, local *volume.Manager, boot string)
	// Failures returns the volumes that the node cannot reach, in a stable order. It does not block.
	Failures() []cluster.VolumeFailure
	// IsLeased reports whether the allocation must be killed when the node has had no contact with the
	// servers for cluster.ShareLease. It does not block.
	IsLeased(alloc cluster.ID) bool
	// Renew is called when the leader has confirmed a heartbeat; see Fence.Guard.
	Renew(ctx context.Context, sent time.Duration)
	// IsArmed reports whether a watchdog depends on those calls. It does not block.
	IsArmed() bool
}

// ShareUse is what a shared volume is needed for.
type ShareUse = nodevolumes.ShareUse

// ShareHost is what shared volumes need from their node.
type ShareHost interface {
	// IsActive reports whether the allocation has processes, or can start some.
	IsActive(alloc cluster.ID) bool
	// RunningUsers returns the allocations that request the volume, and have a running task.
	RunningUsers(cluster.Volume) []*cluster.Allocation
	// Fence registers an allocation for which Shares.IsLeased with the node's fence. It waits for the
	// servers once after the agent has started.
	Fence(ctx context.Context, a *cluster.Allocation) error
	// Fail kills the allocation's tasks, and has it rescheduled. It does not block.
	Fail(alloc cluster.ID, reason string)
	// GiveAway keeps tasks off a local volume until its move has ended. It fails while the volume is in
	// use. The caller calls release when it has read the volume.
	GiveAway(volume cluster.ID) (release func(), err error)
	// WatchMoves has the node complete or remove the local copies of moves, once those have ended.
	WatchMoves()
	// Publish registers the volumes that are on the disk.
	Publish()
}

// shareHost implements ShareHost.
type shareHost struct {
	*nodevolumes.Manager
	node *Node
}

func (h shareHost) IsActive(alloc cluster.ID) bool {
	r := h.node.runner(alloc)
	return r != nil && !r.record().isDone()
}

func (h shareHost) Fence(ctx context.Context, a *cluster.Allocation) error {
	return h.node.fenceBeforeStart(ctx, a)
}

func (h shareHost) Fail(alloc cluster.ID, reason string) {
	if r := h.node.runner(alloc); r != nil {
		r.failForVolume(reason)
	}
}

func (n *Node) shareFailures() []cluster.VolumeFailure {
	if n.config.Shares == nil {
		return nil
	}
	return n.config.Shares.Failures()
}
