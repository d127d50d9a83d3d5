// This file limits how often a leader loop rescans a large table.

package planner

import (
	"context"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
)

// The bounds of a pause after a scan. A shorter one is not worth a timer.
const (
	minScanPause = time.Millisecond
	maxScanPause = time.Second
)

// PauseAfterScan waits for perObject for each object that a loop has just scanned, or until ctx is
// done. A loop that scans n objects after each of n writes takes quadratic time. With the pause, one
// scan covers all writes since the last, while a small table or a rare write is not delayed.
func PauseAfterScan(ctx context.Context, objects int, perObject time.Duration) {
	if d := time.Duration(objects) * perObject; d >= minScanPause {
		timeutil.Sleep(ctx, min(d, maxScanPause))
	}
}
