// This file delays tasks from the journal that are harmful if their allocation has been replaced.

package work

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// assignmentGrace is how long such tasks wait for the servers, once per agent start. They then start
// anyway, so that a database survives a power loss without servers.
const assignmentGrace = 20 * time.Second

// awaitAssignments waits for the servers' first list of allocations, and reports whether it arrived
// within assignmentGrace.
func (n *Node) awaitAssignments(ctx context.Context) (bool, error) {
	n.fenceMu.Lock()
	if n.fence.graceEnd.IsZero() {
		n.fence.graceEnd = time.Now().Add(assignmentGrace)
	}
	timeout := time.NewTimer(time.Until(n.fence.graceEnd))
	n.fenceMu.Unlock()
	defer timeout.Stop()
	select {
	case <-n.fence.assigned:
	case <-ctx.Done():
		return false, context.Cause(ctx)
	case <-timeout.C:
	}
	select {
	case <-n.fence.assigned:
		return true, nil
	default:
		return false, nil
	}
}

// confirmAssignment keeps a task off a volume that was restored on another node while this one was down.
func (s *taskSetup) confirmAssignment(ctx context.Context, volume string) error {
	n := s.client
	confirmed, err := n.awaitAssignments(ctx)
	if err != nil {
		return err
	}
	if !confirmed {
		n.log.Warn("no server confirms that the volume is still current; the task starts on the local data", "volume", volume, "alloc", s.alloc.ID.String())
	}
	r := n.runner(s.alloc.ID)
	switch {
	case r == nil:
	case r.record().Orphan, r.record().Alloc.ClientStatus == cluster.ClientLost: // this includes poststop tasks
		return driver.Invalidf("the servers have abandoned this allocation, so the data on this node may be stale")
	case r.record().Alloc.Terminal() && s.spec.Hook() != cluster.HookPoststop:
		return errStopRequested
	}
	return nil
}

// confirmBatchAssignment keeps a batch task from repeating work that its replacement has done while this
// node was down.
func (r *allocRunner) confirmBatchAssignment(ctx context.Context, task *cluster.Task) error {
	if !r.record().Alloc.Job.IsBatch() || task.Hook() == cluster.HookPoststop {
		return nil
	}
	if _, err := r.node.awaitAssignments(ctx); err != nil {
		return err
	}
	if rec := r.record(); rec.Orphan || rec.Alloc.Terminal() {
		return errStopRequested
	}
	return nil
}
