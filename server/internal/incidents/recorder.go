// This file runs the leader's loop that records incidents.

package incidents

import (
	"context"
	"slices"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// Config configures [Run].
type Config struct {
	Store *state.Store
	Apply func(context.Context, state.Command) (state.Result, error)
	// Supported reports whether all servers know incidents. Recording begins then.
	Supported func() bool
	// Input returns false while this server's clock is known to be wrong, or it cannot write.
	Input func() (Input, bool)
}

const (
	// minInterval is the least time between two looks at the state, unless they would take more than
	// 1/costFactor of a core.
	minInterval = time.Second
	costFactor  = 100
	// maxPause limits that slowdown, because a look also takes long if the host stalls during it.
	maxPause = 30 * time.Second
	// pollInterval is the time between them if no allocation, deployment or node changes. Problems also depend
	// on gossip and on the time.
	pollInterval = 10 * time.Second
	// minProblemAge is how long a problem must be seen to be recorded. A new leader briefly sees false ones.
	minProblemAge = 5 * time.Second
)

// Run records incidents until ctx, the term of leadership, is done.
func Run(ctx context.Context, c Config) error {
	h := readHistory(c.Store.Snapshot())
	var firstSeen map[string]time.Time
	for pause := minInterval; timeutil.Sleep(ctx, pause); {
		start, index, wait := time.Now(), c.Store.Snapshot().Index(), pollInterval
		if h.completeSince.IsZero() && !c.Supported() {
			pause = pollInterval
			continue
		}
		if in, ok := c.Input(); ok {
			all := len(in.Problems)
			if in.Problems, firstSeen = h.settledProblems(in.Problems, firstSeen, start); len(in.Problems) < all {
				wait = minProblemAge - minInterval
			}
			next := observe(h, in)
			pause = min(max(minInterval, costFactor*time.Since(start)), maxPause)
			if swaps := h.swapsTo(next, in.Snapshot); len(swaps) > 0 {
				if _, err := c.Apply(ctx, &state.SwapMeta{At: in.Now.UnixNano(), Swaps: swaps}); err != nil {
					return err
				}
			}
			h = next
		}
		planner.Await(ctx, c.Store, index, time.Now().Add(wait), nil, state.TableKey(state.Allocs), state.TableKey(state.Deployments), state.TableKey(state.Nodes))
	}
	return nil
}

// settledProblems returns the problems that have an open incident or have lasted for minProblemAge, and
// the new value of firstSeen, which is by problem ID.
func (h history) settledProblems(all []api.Problem, firstSeen map[string]time.Time, now time.Time) ([]api.Problem, map[string]time.Time) {
	seen, open := make(map[string]time.Time, len(all)), map[string]bool{}
	for _, r := range h.records {
		if r.isOpen() {
			open[r.Series] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(all), func(p api.Problem) bool {
		first, known := firstSeen[p.ID]
		if !known {
			first = now
		}
		seen[p.ID] = first
		return !open[problemSeries(p.ID)] && now.Sub(first) < minProblemAge
	}), seen
}
