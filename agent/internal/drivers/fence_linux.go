// This file implements the fencing of allocations.

package drivers

import (
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// fence implements work.Fence with the supervisor, which stops allocations whose lease has expired.
type fence struct{ client *supervise.Client }

// Fence returns the supervisor's implementation of [work.Fence].
func (s Supervisor) Fence() work.Fence { return fence{s.Client} }

// Guard forwards a lease renewal, and returns the allocations that were already fenced.
func (f fence) Guard(ctx context.Context, sent time.Duration, allocs map[cluster.ID]work.FenceSpec) ([]cluster.ID, error) {
	texts := make(map[string]supervise.FenceSpec, len(allocs))
	for id, guarded := range allocs {
		texts[id.String()] = supervise.FenceSpec{After: guarded.After, Containers: guarded.Containers}
	}
	fenced, err := f.client.Guard(ctx, sent, texts)
	ids := make([]cluster.ID, 0, len(fenced))
	for _, text := range fenced {
		id, parseErr := cluster.ParseID(text)
		if parseErr != nil {
			return ids, fmt.Errorf("read fenced allocations: %w", parseErr)
		}
		ids = append(ids, id)
	}
	return ids, err
}

// Unguard tells the supervisor that allocations have finished.
func (f fence) Unguard(ctx context.Context, allocs []cluster.ID) error {
	return f.client.Unguard(ctx, lists.Strings(allocs))
}
