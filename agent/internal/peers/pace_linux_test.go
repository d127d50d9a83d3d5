package peers

import (
	"testing"
	"time"
)

func TestUpdatesArePacedOnlyAfterABurst(t *testing.T) {
	now, spent := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), time.Time{}
	for range 2 { // the budget is back after a quiet minute
		for i := range 3 * updateBurst {
			var pause, want time.Duration
			if spent, pause = paceUpdates(spent, now, updateInterval(50, false)); i >= updateBurst {
				want = 250 * time.Millisecond
			}
			if now = now.Add(pause); pause != want {
				t.Fatalf("update %d is followed by a pause of %v, want %v", i, pause, want)
			}
		}
		now = now.Add(time.Minute)
	}
}

func TestUpdatesOfASmallClusterAreNotPaced(t *testing.T) {
	now, spent := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), time.Time{}
	for i := range 3 * updateBurst {
		var pause time.Duration
		if spent, pause = paceUpdates(spent, now, updateInterval(6, false)); pause != 0 {
			t.Fatalf("update %d is followed by a pause of %v, want none", i, pause)
		}
	}
}
