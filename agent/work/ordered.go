// This file keeps two allocations with the same index of an ordered group from running at once.

package work

import (
	"context"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// awaitPreviousAlloc blocks the first start in an ordered group until the allocations that this one
// replaces have exited, or their nodes are lost.
func (r *allocRunner) awaitPreviousAlloc(ctx context.Context, notices *noticeThrottle) error {
	rec := r.record()
	if !rec.group().Ordered || rec.Alloc.Details().PreviousAllocation.IsZero() ||
		slices.ContainsFunc(rec.Tasks, func(t taskRecord) bool { return t.StartedAt != 0 }) {
		return nil
	}
	defer notices.flush()
	var index uint64
	for failures := 0; ctx.Err() == nil; {
		line, at, err := r.node.config.Control.Forebears(ctx, r.node.ID(), r.id, index)
		if err != nil {
			failures++
			notices.send(fmt.Sprintf("waiting for the servers to confirm that the previous allocation has stopped: %v", err))
			timeutil.Sleep(ctx, timeutil.RetryDelay(failures))
			index = 0
			continue
		}
		i := slices.IndexFunc(line, func(a cluster.PreviousAlloc) bool { return !a.Ended && !a.Lost })
		if i < 0 {
			return nil
		}
		notices.send(fmt.Sprintf("starts once allocation %s on node %s has stopped, because the group is ordered", line[i].ID.Short(), line[i].NodeName))
		index = at
	}
	return context.Cause(ctx)
}
