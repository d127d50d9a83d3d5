// This file implements pausing the processes of a task.

package api

import (
	"context"
	"strconv"

	"github.com/cluster/cluster/cluster"
)

// The routes of paused tasks. Nomad's route "pause" is about schedules instead.
var (
	AllocFreeze = Route{Method: "PUT", Path: "/v1/client/allocation/{alloc}/freeze", Needs: AllocLifecycle, Kind: OnNode}
	AllocFrozen = Route{Method: "GET", Path: "/v1/client/allocation/{alloc}/frozen", Needs: ReadJob, Kind: OnNode}
)

// FreezeTask pauses or resumes all processes of a running task. The task also resumes when it is
// stopped or sent a signal, and when its node's agent restarts.
func (c *Client) FreezeTask(ctx context.Context, alloc cluster.ID, task string, frozen bool, q Query) error {
	_, err := c.Put(ctx, AllocFreeze.URL(alloc.String()), q.with("task", task).with("frozen", strconv.FormatBool(frozen)), nil, nil)
	return explainMissingRoute(err, "pausing tasks")
}

// FrozenTasks returns the names of the tasks that FreezeTask has paused.
func (c *Client) FrozenTasks(ctx context.Context, alloc cluster.ID, q Query) ([]string, error) {
	names, _, err := read[[]string](ctx, c, AllocFrozen.URL(alloc.String()), q)
	if isMissingRoute(err) { // such a node pauses no tasks
		return nil, nil
	}
	return names, err
}
