package throttle

import (
	"testing"
	"time"
)

func TestPacer(t *testing.T) {
	p, now := New(10), time.Unix(1000, 0)
	for i, want := range []time.Duration{0, 0, 0, 100 * time.Millisecond, 200 * time.Millisecond} {
		if got := p.reserve(now); got != want {
			t.Errorf("event %d waits %v, want %v", i, got, want)
		}
	}
	for range 10000 {
		if got := p.reserve(now); got > maxPacerDelay {
			t.Fatalf("an event of a flood waits %v", got)
		}
	}
	now = now.Add(maxPacerDelay + pacerBurst)
	for range 100 {
		if got := p.reserve(now); got != 0 {
			t.Fatalf("an event at the rate, after the flood, waits %v", got)
		}
		now = now.Add(100 * time.Millisecond)
	}
}
