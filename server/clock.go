package server

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
)

// Whether somebody may still do something is not judged by one machine's clock: one that is years ahead would lock everybody out, and
// one that woke up in 1970 would let in who has no business here any more. The time that counts is the middle one of the servers' clocks. Of
// two it is the later one: clocks that lost their battery are behind. Each server asks the others, and counts on by itself meanwhile.

const (
	// clockSyncInterval is between two times that a server asks the others what time it is. After its start it asks more often: they may be
	// starting too. The first rest is firstClockSyncDelay, each following one twice as long.
	clockSyncInterval   = time.Minute
	firstClockSyncDelay = time.Second
	// clockReadingTTL is how long their answers count while none of them answers any more.
	clockReadingTTL = time.Hour
)

// clockReading is the cluster's time as it was at a moment. How long ago that is does not depend on what this machine's clock is set to.
type clockReading struct{ cluster, local time.Time }

// skew is how much later this machine's clock says that it is than it does, a duration such as "17520h". Only a program that is built to see what
// a wrong clock does has one (-ldflags "-X …/server.skew=17520h").
var skew string

// hostClock is what this machine's clock says.
func hostClock() time.Time {
	off, _ := time.ParseDuration(skew)
	return time.Now().Add(off)
}

// Time is the time by which the cluster says that something has ended.
func (s *Server) Time() time.Time {
	if r := s.clock.Load(); r != nil {
		return r.cluster.Add(time.Since(r.local))
	}
	return s.now()
}

// syncClock compares this server's clock with those of the others, until ctx ends.
func (s *Server) syncClock(ctx context.Context) error {
	skewed := false
	for delay := firstClockSyncDelay; ctx.Err() == nil; delay = min(2*delay, clockSyncInterval) {
		queriedAt, others := time.Now(), s.otherServers()
		own := s.now().Round(0)
		responses, _ := AskCopies(ctx, s.config.Dialer, others, s.Epoch())
		median, known := medianTime(own, slices.Collect(maps.Values(responses)))
		switch before := s.clock.Load(); {
		case known:
			s.clock.Store(&clockReading{median, queriedAt})
			warning := link.ClockWords(median, own, own)
			if warning != "" && !skewed {
				s.logger.Warn(warning)
			}
			skewed = warning != ""
		case before != nil && (len(others) == 0 || time.Since(before.local) > clockReadingTTL):
			s.clock.Store(nil)
		}
		planner.Pause(ctx, delay)
	}
	return nil
}

// medianTime is the middle one of the own time and those that other servers say, of two the later. It is not known if nobody says one.
func medianTime(own time.Time, others []Progress) (at time.Time, known bool) {
	all := []time.Time{own}
	for _, remote := range others {
		if remote.Clock != 0 {
			all = append(all, time.Unix(0, remote.Clock))
		}
	}
	slices.SortFunc(all, time.Time.Compare)
	return all[len(all)/2], len(all) > 1
}

const (
	// tokenGCInterval is between two looks at which tokens have ended.
	tokenGCInterval = 5 * time.Minute
	// expiredTokenRetention is how long a token stays to be seen after its end. As long must this server have led: a clock that was
	// wrong may be put right meanwhile, and what is forgotten does not come back.
	expiredTokenRetention = time.Hour
)

// gcExpiredTokens forgets tokens that ended long ago, until ctx ends.
func (s *Server) gcExpiredTokens(ctx context.Context) error {
	for planner.Pause(ctx, expiredTokenRetention); ctx.Err() == nil; planner.Pause(ctx, tokenGCInterval) {
		for more := true; more && ctx.Err() == nil; {
			err := s.updateMeta(ctx, metaUpdate{now: time.Now(), decide: func(sn *state.Snapshot) (over []state.MetaSwap, err error) {
				over, err = acl.Over(sn, s.Time().Add(-expiredTokenRetention))
				more = len(over) > 0
				return over, err
			}})
			if err != nil {
				return err
			}
		}
	}
	return nil
}
