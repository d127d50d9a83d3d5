package drivers

import (
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
)

// fence is the supervisor as the guard over allocations.
type fence struct{ client *supervise.Client }

// Fence returns the supervisor's implementation of [work.Fence].
func (p Supervisor) Fence() work.Fence { return fence{p.Client} }

// Guard passes on that a lease was renewed.
func (f fence) Guard(ctx context.Context, sent time.Duration, allocs map[cluster.ID]work.Guarded) ([]cluster.ID, error) {
	texts := make(map[string]supervise.Guarded, len(allocs))
	for id, how := range allocs {
		texts[id.String()] = supervise.Guarded{After: how.After, Containers: how.Containers}
	}
	fallen, err := f.client.Guard(ctx, sent, texts)
	ids := make([]cluster.ID, 0, len(fallen))
	for _, text := range fallen {
		id, wrong := cluster.ParseID(text)
		if wrong != nil {
			return ids, fmt.Errorf("read fenced allocations: %w", wrong)
		}
		ids = append(ids, id)
	}
	return ids, err
}

// Unguard passes on that allocations are over.
func (f fence) Unguard(ctx context.Context, allocs []cluster.ID) error {
	texts := make([]string, len(allocs))
	for i, id := range allocs {
		texts[i] = id.String()
	}
	return f.client.Unguard(ctx, texts)
}
