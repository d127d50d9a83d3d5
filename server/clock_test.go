package server

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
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
		if at, known := medianTime(now.Add(c.off[0]), true, others); !at.Equal(now.Add(c.want)) || known != c.known {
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

// behindClock returns the clock of a node that has gone back by the offset since it last ran.
func behindClock(t testing.TB, offset time.Duration) *hostclock.Clock {
	var back time.Duration
	clock := hostclock.Open(hostclock.Config{Path: filepath.Join(t.TempDir(), "clock.json"), Wall: func() time.Time { return time.Now().Add(-back) }})
	clock.Reset()
	back = offset
	return clock
}

// Tokens expire by the cluster time. A single server has no other clock to compare with.
func TestClusterTimeOfASingleServerDoesNotGoBack(t *testing.T) {
	const decades = 30 * 365 * 24 * time.Hour
	before := time.Now()
	s := openServer(t, t.TempDir())
	s.config.Clock, s.now = behindClock(t, decades), func() time.Time { return time.Now().Add(-decades) }
	s.run()
	if got := s.Time(); got.Before(before.Round(0)) {
		t.Errorf("Time = %v, want %v or later", got, before)
	}
	if got := s.Progress(); got.Clock != 0 || !got.ClockBehind {
		t.Errorf("the server reports %+v to others, want no time and ClockBehind", got)
	}
}

func TestUntrustedClockCountsAsEarliestButIsNeverChosen(t *testing.T) {
	now, past := time.Unix(1e9, 0), time.Unix(0, 0)
	right, ahead, behind := Progress{Clock: now.UnixNano()}, Progress{Clock: now.AddDate(1, 0, 0).UnixNano()}, Progress{ClockBehind: true}
	for _, c := range []struct {
		own    time.Time
		others []Progress
	}{
		{past, []Progress{right}},
		{past, []Progress{right, behind}},
		{past, []Progress{ahead, right}},
		{now, []Progress{ahead, behind}},
		{now.AddDate(1, 0, 0), []Progress{right, behind}},
	} {
		if at, known := medianTime(c.own, c.own != past, c.others); !known || !at.Equal(now) {
			t.Errorf("%+v: medianTime = %v, %t; want %v", c, at, known, now)
		}
	}
}

func TestLeaderWithAClockThatIsBehindChoosesASuccessor(t *testing.T) {
	own, id := time.Unix(1e9, 0), serverID(2)
	for name, c := range map[string]struct {
		change func(*Progress)
		want   bool
	}{
		"a voter with a later time": {func(*Progress) {}, true},
		"the same time":             {func(p *Progress) { p.Clock = own.Add(time.Second).UnixNano() }, false},
		"an untrusted clock":        {func(p *Progress) { p.Clock = 0 }, false},
		"a clock that is far ahead": {func(p *Progress) { p.Clock = own.AddDate(1, 0, 0).UnixNano() }, false},
		"a non-voter":               {func(p *Progress) { p.Voters = nil }, false},
		"a full disk":               {func(p *Progress) { p.Disk = "full" }, false},
		"a rejoining server":        {func(p *Progress) { p.Rejoining = true }, false},
	} {
		p := Progress{Node: id, Voters: []cluster.ID{id}, Clock: own.Add(time.Hour).UnixNano()}
		c.change(&p)
		if got, found := successorByClock(own, own.Add(time.Hour), []Progress{p}); found != c.want || found && got != id {
			t.Errorf("%s: successor %v, %t; want %t", name, got, found, c.want)
		}
	}
}

func TestLeaderThatIsFarAheadOfTheMajorityHandsOver(t *testing.T) {
	t.Parallel()
	r := newTestCluster(t)
	r.clockOffset = map[byte]time.Duration{1: 365 * 24 * time.Hour}
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	b, c := r.start(2), r.start(3)
	r.eventually("a leader with the right time", func() bool { return b.Leadership().Self || c.Leadership().Self })
	if !strings.Contains(a.log.String(), "clock is wrong") {
		t.Errorf("the log does not give the reason:\n%s", a.log.String())
	}
}
