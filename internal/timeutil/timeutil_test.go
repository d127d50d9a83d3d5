package timeutil

import (
	"math"
	"testing"
	"time"
)

func TestBackoffDoublesUpToMax(t *testing.T) {
	b := Backoff{Min: 3 * time.Second, Max: 20 * time.Second}
	var last time.Duration
	for i, seconds := range []time.Duration{3, 6, 12, 20, 20} {
		want := seconds * time.Second
		last = b.Next(last)
		if got := b.Delay(i + 1); got != want || last != want {
			t.Errorf("after %d failures, Delay is %v and Next is %v, want %v", i+1, got, last, want)
		}
	}
}

func TestBackoffStaysWithinItsLimits(t *testing.T) {
	b := Backoff{Min: time.Second, Max: math.MaxInt64}
	for failures, want := range map[int]time.Duration{math.MinInt: b.Min, 0: b.Min, 35: b.Max, 65: b.Max, math.MaxInt: b.Max} {
		if got := b.Delay(failures); got != want {
			t.Errorf("Delay(%d) = %v, want %v", failures, got, want)
		}
	}
	if got := b.Next(b.Max - 1); got != b.Max {
		t.Errorf("Next overflowed to %v", got)
	}
	b = Backoff{Min: time.Minute, Max: time.Second}
	if b.Delay(1) != b.Max || b.Next(0) != b.Max {
		t.Errorf("Delay is %v and Next is %v, want Max if it is below Min", b.Delay(1), b.Next(0))
	}
}
