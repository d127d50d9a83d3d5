package raftstore

import (
	"testing"
	"time"
)

func TestOnlyRepeatedRecentCommitsCountAsSlow(t *testing.T) {
	var c commitTimes
	now := time.Unix(1e9, 0)
	for i, want := range []time.Duration{0, 0, time.Minute} {
		if c.add(now.Add(-time.Minute), now); c.median(now) != want {
			t.Errorf("median after %d slow commits = %v, want %v", i+1, c.median(now), want)
		}
	}
	if got := c.median(now.Add(time.Hour)); got != 0 {
		t.Errorf("median an hour later = %v, want 0", got)
	}
}
