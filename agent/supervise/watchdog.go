// This file implements the client side of the watchdog, which fences the cached writes to shared volumes.

package supervise

import (
	"context"
	"encoding/json"
	"time"
)

// WatchdogSpec describes the writes to one volume. When its lease is After old, the supervisor kills the
// allocations and flushes the volume. Unless that succeeds in time, it lets the watchdog reset the host.
type WatchdogSpec struct {
	Device  string
	Timeout time.Duration // of the device
	After   time.Duration
	Allocs  []string
	// Flush is the argument of Config.Flush. It is nil while the agent itself writes, which only a reset
	// is sure to stop.
	Flush json.RawMessage `json:",omitempty"`
}

// WatchdogUpdate renews the leases of all volumes that have not expired, after any other change.
type WatchdogUpdate struct {
	Sent time.Duration // as for Client.Guard

	Volume string `json:",omitempty"`
	// Remove forgets the volume, which has no cached writes. Arm then adds it, or replaces its spec.
	Remove bool          `json:",omitempty"`
	Arm    *WatchdogSpec `json:",omitempty"`
}

// Watchdog applies an update. With Arm, it returns the time after the last renewal by which the volume is
// flushed or the host was reset, or ErrFenced if the volume's lease has expired.
func (c *Client) Watchdog(ctx context.Context, update WatchdogUpdate) (time.Duration, error) {
	r, err := c.call(ctx, request{Verb: verbWatchdog, Watchdog: &update})
	return r.ResetAfter, err
}
