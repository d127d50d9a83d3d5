// This file has the wait helpers for the leader's loops.

package planner

import (
	"context"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/state"
)

// Await returns when one of the keys changes after index, next is reached (unless it is zero), also
// is ready, or ctx is done.
func Await(ctx context.Context, store *state.Store, index uint64, next time.Time, also <-chan struct{}, keys ...state.Key) {
	limited, cancel := context.WithCancel(ctx)
	defer cancel()
	if !next.IsZero() {
		limited, cancel = context.WithDeadline(limited, next)
		defer cancel()
	}
	if also == nil {
		store.Wait(limited, index, keys...)
		return
	}
	changed := make(chan struct{})
	go func() {
		defer close(changed)
		store.Wait(limited, index, keys...)
	}()
	select {
	case <-changed:
	case <-also:
		cancel()
		<-changed
	}
}

// Pause waits for d, or until ctx is done.
func Pause(ctx context.Context, d time.Duration) { timeutil.Sleep(ctx, d) }

// nodeScanPause is the pause per node after a scan of all nodes.
const nodeScanPause = 20 * time.Microsecond

// PaceNodeScans is for loops that scan all nodes after each change. It pauses in proportion to
// them, so that a busy cluster does not keep such a loop running constantly.
func PaceNodeScans(ctx context.Context, snapshot *state.Snapshot) {
	PauseAfterScan(ctx, snapshot.MaxNodes(), nodeScanPause)
}

// Earlier returns the earlier of two times. A zero a means never.
func Earlier(a, b time.Time) time.Time {
	if a.IsZero() || b.Before(a) {
		return b
	}
	return a
}
