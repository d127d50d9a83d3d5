// This file implements the client side of fencing (stop_on_client_after).

package supervise

import (
	"context"
	"errors"
	"time"
)

// ErrFenced is returned when a task is not started because the fence killed its allocation after
// the node lost contact with the servers.
var ErrFenced = errors.New("the node was disconnected from the servers for too long: the allocation was killed and will not restart")

// FenceSpec holds the fencing parameters of an allocation. Its tasks are those whose IDs start with
// the allocation's ID and a slash.
type FenceSpec struct {
	After      time.Duration // the allocation is killed when its lease is this old
	Containers bool          `json:",omitempty"` // some of its tasks are containers
}

// fenceUpdate is the payload of verbFence: allocations whose lease was renewed, and allocations to
// remove.
type fenceUpdate struct {
	Sent    time.Duration        `json:",omitempty"` // CLOCK_BOOTTIME when the renewal was sent
	Renewed map[string]FenceSpec `json:",omitempty"`
	Removed []string             `json:"Over,omitempty"`
}

// Guard renews the lease of the allocations, and adds new ones to the fence. sent is the
// CLOCK_BOOTTIME at which the renewing heartbeat was sent. Once After has passed since then, the
// supervisor kills the allocation permanently, even if no agent is running. Guard returns the
// allocations killed this way; a renewal does not undo that.
func (c *Client) Guard(ctx context.Context, sent time.Duration, allocs map[string]FenceSpec) (expired []string, err error) {
	r, err := c.call(ctx, request{Verb: verbFence, Guard: &fenceUpdate{Sent: sent, Renewed: allocs}})
	return r.Expired, err
}

// Unguard removes finished allocations from the fence. It ignores unknown ones.
func (c *Client) Unguard(ctx context.Context, allocs []string) error {
	_, err := c.call(ctx, request{Verb: verbFence, Guard: &fenceUpdate{Removed: allocs}})
	return err
}
