package server

import (
	"strings"
	"testing"
	"time"
)

// Each case lists the offsets of the servers' clocks, the local one first, and the expected offset
// of the cluster time.
func TestClusterTimeIsMedianOfClocks(t *testing.T) {
	const (
		year   = 365 * 24 * time.Hour
		silent = 100 * year
	)
	now := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		off   []time.Duration
		want  time.Duration
		known bool
	}{
		{[]time.Duration{2 * year}, 2 * year, false},
		{[]time.Duration{2 * year, silent, silent}, 2 * year, false},
		{[]time.Duration{2 * year, 0, time.Second}, time.Second, true},
		{[]time.Duration{-2 * year, 0, time.Second}, 0, true},
		{[]time.Duration{0, 2 * year, time.Second}, time.Second, true},
		{[]time.Duration{0, -2 * year, silent}, 0, true},
		{[]time.Duration{-2 * year, 0}, 0, true},
		{[]time.Duration{0, 0, 0, 0, 2 * year}, 0, true},
		{[]time.Duration{0, 0, 0, 2 * year}, 0, true},
	} {
		var others []Progress
		for _, off := range c.off[1:] {
			remote := Progress{Clock: now.Add(off).UnixNano()}
			if off == silent {
				remote.Clock = 0
			}
			others = append(others, remote)
		}
		if at, known := medianTime(now.Add(c.off[0]), others); !at.Equal(now.Add(c.want)) || known != c.known {
			t.Errorf("%v: %v, %v; want %v, %v", c.off, at.Sub(now), known, c.want, c.known)
		}
	}
}

// The server with the wrong clock uses the time of the others, and they ignore its clock.
func TestSkewedClockDoesNotAffectClusterTime(t *testing.T) {
	t.Parallel()
	const years = 2 * 365 * 24 * time.Hour
	for _, off := range []time.Duration{years, -years} {
		r := newTestCluster(t)
		r.clockOffset = map[byte]time.Duration{2: off}
		a := r.start(1)
		r.eventually("a leader", func() bool { return a.Leadership().Self })
		right := func(s *clusterServer) func() bool {
			return func() bool { return s.clock.Load() != nil && time.Until(s.Time()).Abs() < time.Minute }
		}
		c, b := r.start(3), r.start(2)
		r.eventually("the correct time on the skewed server", right(b))
		r.eventually("the correct time on the other servers", right(c))
		if !time.Now().Before(a.Time().Add(time.Minute)) {
			t.Errorf("the leader's time = %v, want less than a minute behind", a.Time())
		}
		r.eventually("a report of the clock skew", func() bool { return strings.Contains(b.log.String(), "synchronize it (NTP)") })
	}
}
