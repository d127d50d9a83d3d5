// This file decides whether a directory has failed.

package diskhealth

import (
	"errors"
	"io/fs"
	"syscall"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
)

// Interval is the time between calls of Monitor.Tick. All limits count ticks instead of time, so the
// time for which the agent was suspended or starved does not count against the disk.
const Interval = 5 * time.Second

const (
	hungTicks     = 6  // 30 s in which neither the operation nor its device made progress
	maxQueueTicks = 6  // further ticks, one for each other write that may be queued before it
	maxStallTicks = 60 // 5 min for one operation, however busy the device is
	failChecks    = 2  // consecutive failed checks
	recoverChecks = 3  // consecutive passed checks
)

// observation is what one tick has learned about a directory.
type observation struct {
	finished bool                    // a check has finished since the previous tick
	failure  cluster.DiskFailureKind // its result; "" if it passed
	stalled  bool                    // a check or real write has not advanced since the previous tick
	busy     bool                    // the device has completed writes meanwhile
	queued   int                     // real writes in flight
}

// verdict is the health of a directory. The zero value is healthy.
type verdict struct {
	failure         cluster.DiskFailureKind // "" while it is healthy
	stalled, silent int                     // consecutive ticks with a stall; and with an idle device too
	failed, passed  int                     // consecutive checks
}

// next returns the verdict after one more tick.
func (v verdict) next(o observation) verdict {
	v.stalled, v.silent = countIf(o.stalled, v.stalled), countIf(o.stalled && !o.busy, v.silent)
	switch {
	case v.silent >= hungTicks+min(o.queued, maxQueueTicks), v.stalled >= maxStallTicks:
		v.failure, v.passed = cluster.DiskHung, 0
	case o.finished:
		v.failed, v.passed = countIf(o.failure != "", v.failed), countIf(o.failure == "", v.passed)
		if v.failed >= failChecks || v.passed >= recoverChecks {
			v.failure = o.failure
		}
	}
	return v
}

// isSuspect reports whether the next check must confirm a failure or a recovery with a write.
func (v verdict) isSuspect() bool { return v.failure != "" || v.failed > 0 }

func countIf(condition bool, count int) int {
	if condition {
		return count + 1
	}
	return 0
}

// errUnmounted is the error of a check that does not find Target.Mount mounted.
var errUnmounted = errors.New("not mounted")

// classify returns the failure that an error proves, or "". Lack of space or permission proves none.
func (t Target) classify(err error) cluster.DiskFailureKind {
	switch {
	case errors.Is(err, errUnmounted):
		return cluster.DiskUnmounted
	case errors.Is(err, syscall.EROFS) && t.Access == Writable:
		return cluster.DiskReadOnly
	case diskio.IsDeviceError(err):
		return cluster.DiskIOError
	case (errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)) && !t.Owned:
		return cluster.DiskPathMissing
	}
	return ""
}
