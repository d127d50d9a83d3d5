// Package faultwatch runs periodic checks, and keeps the faults that they find repeatedly. A lost
// packet, a failover or a restart therefore raises no problem.
package faultwatch

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

const (
	// interval is the time between runs of a check, and retryInterval that while it finds a fault.
	interval, retryInterval = 20 * time.Second, 5 * time.Second
	// confirmAfter is how long a fault must last before it is reported.
	confirmAfter = 15 * time.Second
	// confirmRuns is how many consecutive runs must find it. A run can be postponed, so the time alone
	// would confirm one timeout before an overload with one after it.
	confirmRuns = 3
)

// A Check returns the current faults, at most one for each kind, peer, volume and allocation, without their
// Since. It gets its previous result, and is not called concurrently with itself.
type Check func(ctx context.Context, previous []cluster.NodeFault) []cluster.NodeFault

// Watcher holds the confirmed faults. The zero value has none. It is safe for concurrent use.
type Watcher struct {
	mu     sync.Mutex
	faults [][]cluster.NodeFault // by check
}

// Faults returns the confirmed faults, in the order of the checks.
func (w *Watcher) Faults() []cluster.NodeFault {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Concat(w.faults...)
}

// Run runs the checks until ctx is done. changed gets a non-blocking send when Faults changes. A check
// that hangs, for example on a bad disk, does not delay the others.
func (w *Watcher) Run(ctx context.Context, checks []Check, changed chan<- struct{}) {
	w.mu.Lock()
	w.faults = make([][]cluster.NodeFault, len(checks))
	w.mu.Unlock()
	var group sync.WaitGroup
	for i, check := range checks {
		group.Go(func() {
			var found, confirmed []cluster.NodeFault
			var seen history
			for delay := retryInterval; timeutil.Sleep(ctx, delay); {
				if found, delay = check(ctx, found), interval; len(found) > 0 {
					delay = retryInterval
				}
				if seen, confirmed = seen.update(found, time.Now()); ctx.Err() == nil && w.set(i, confirmed) {
					wakeup.Send(changed)
				}
			}
		})
	}
	group.Wait()
}

func (w *Watcher) set(check int, faults []cluster.NodeFault) (changed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	changed, w.faults[check] = !slices.Equal(w.faults[check], faults), faults
	return changed
}

type faultKey struct {
	kind                cluster.NodeFaultKind
	peer, volume, alloc cluster.ID
}

// history has the faults that a check found in its last run.
type history map[faultKey]faultStreak

// faultStreak is a series of consecutive runs that found a fault.
type faultStreak struct {
	since time.Time
	runs  int
}

func (h history) update(found []cluster.NodeFault, now time.Time) (next history, confirmed []cluster.NodeFault) {
	next = history{}
	for _, fault := range found {
		key := faultKey{fault.Kind, fault.Peer, fault.Volume, fault.Alloc}
		streak, known := h[key]
		if !known {
			streak.since = now
		}
		streak.runs++
		next[key], fault.Since = streak, streak.since.Unix()
		if streak.runs >= confirmRuns && now.Sub(streak.since) >= confirmAfter {
			confirmed = append(confirmed, fault)
		}
	}
	return next, confirmed
}
