// This file keeps two allocations with the same stable index from running at once, and two versions of a
// group with the strategy recreate.

package work

import (
	"context"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// awaitPreviousAlloc blocks the first start in such a group until the allocations that this one
// replaces have exited, or their nodes are lost.
func (r *allocRunner) awaitPreviousAlloc(ctx context.Context, notices *noticeThrottle) error {
	rec := r.record()
	g, reason := rec.group(), "the group is ordered"
	if !g.Ordered && g.Update != nil {
		reason = "the update strategy is " + g.Update.Strategy
	}
	if !g.Recreates() && (!g.HasStableIndexes() || rec.Alloc.Details().PreviousAllocation.IsZero()) ||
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
		notices.send(fmt.Sprintf("starts once allocation %s on node %s has stopped, because %s", line[i].ID.Short(), line[i].NodeName, reason))
		index = at
	}
	return context.Cause(ctx)
}
