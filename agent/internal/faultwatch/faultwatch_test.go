package faultwatch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestOnlyLastingFaultsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		hung := func(ctx context.Context, _ []cluster.NodeFault) []cluster.NodeFault {
			<-ctx.Done()
			return nil
		}
		// The fault occurs for the first 10 s of every minute, and throughout the second hour.
		flapping := func(context.Context, []cluster.NodeFault) []cluster.NodeFault {
			if at := time.Since(start); at%time.Minute < 10*time.Second || at/time.Hour == 1 {
				return []cluster.NodeFault{{Kind: cluster.FaultIngress}}
			}
			return nil
		}
		var w Watcher
		changed := make(chan struct{}, 1)
		go w.Run(t.Context(), []Check{hung, flapping}, changed)
		for _, want := range []struct {
			at     time.Duration
			faults int
		}{{time.Hour, 1}, {2 * time.Hour, 0}} {
			select {
			case <-changed:
			case <-time.After(3 * time.Hour):
			}
			if at := time.Since(start).Truncate(time.Minute); at != want.at {
				t.Fatalf("change after %v, want %v", at, want.at)
			}
			if got := w.Faults(); len(got) != want.faults {
				t.Fatalf("faults after %v = %+v, want %d", want.at, got, want.faults)
			}
		}
	})
}

func TestPostponedRunDoesNotConfirmAFault(t *testing.T) {
	var seen history
	var confirmed []cluster.NodeFault
	for _, run := range []struct{ second, want int }{{0, 0}, {60, 0}, {65, 1}} {
		seen, confirmed = seen.update([]cluster.NodeFault{{Kind: cluster.FaultRPC}}, time.Unix(int64(run.second), 0))
		if len(confirmed) != run.want {
			t.Errorf("%d faults are confirmed after %d s, want %d", len(confirmed), run.second, run.want)
		}
	}
}
