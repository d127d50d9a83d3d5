// This file computes the cluster time, which tolerates clock skew, and garbage-collects expired ACL
// tokens.

package server

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/state"
)

// Expiry is not decided by a single host's clock. A clock that is years ahead would lock everyone
// out, and one that was reset to 1970 would accept expired tokens. The cluster time is therefore
// the median of the servers' clocks. With two clocks it is the later one, because a clock that lost
// its battery is behind. Each server queries the others periodically and extrapolates in between.
// A clock that is behind its node's last known time counts as the earliest, but is never chosen; see
// package hostclock.

// clockReadingTTL is how long the last reading stays valid while no other server responds.
const clockReadingTTL = time.Hour

// clockSyncBackoff is the time between queries of the other servers' clocks. It is short after
// startup, because the others may be starting too.
var clockSyncBackoff = timeutil.Backoff{Min: time.Second, Max: time.Minute}

// clockReading is the cluster time at a local instant. The time elapsed since then is measured with
// the monotonic clock, so setting the host's clock does not affect it.
type clockReading struct{ cluster, local time.Time }

// skew is an offset added to the host's clock, a duration such as "17520h". It is set only in
// binaries built to test clock skew (-ldflags "-X …/server.skew=17520h").
var skew string

// hostClock returns the time according to this host's clock.
func hostClock() time.Time {
	off, _ := time.ParseDuration(skew)
	return time.Now().Add(off)
}

// Time returns the cluster time, which decides whether something has expired.
func (s *Server) Time() time.Time {
	if r := s.clock.Load(); r != nil {
		return r.cluster.Add(time.Since(r.local))
	}
	if s.config.Clock.IsBehind() {
		return s.config.Clock.Now()
	}
	return s.now()
}

// isClockConfirmed reports whether this node trusts its host's clock, and that is not ahead of the
// cluster time.
func (s *Server) isClockConfirmed() bool {
	return !s.config.Clock.IsBehind() && !timeutil.IsFromTheFuture(s.now(), s.Time())
}

// HostTime returns the time of this server's host, whether it is trusted or not.
func (s *Server) HostTime() time.Time { return s.now() }

// syncClock compares this server's clock with those of the other servers until ctx is done.
func (s *Server) syncClock(ctx context.Context) error {
	skewed := false
	for delay := clockSyncBackoff.Min; ctx.Err() == nil; delay = clockSyncBackoff.Next(delay) {
		clockChanged := s.config.Clock.Changed()
		queriedAt, others := time.Now(), s.recovery.otherServers()
		own := s.now().Round(0)
		responses, _ := QueryAllProgress(ctx, s.config.Dialer, others, s.Epoch())
		reports, isBehind := slices.Collect(maps.Values(responses)), s.config.Clock.IsBehind()
		median, known := medianTime(own, !isBehind, reports)
		if isBehind && median.After(own) || !isBehind && timeutil.IsFromTheFuture(own, median) {
			s.yieldToTrustedClock(own, median, reports)
		}
		switch before := s.clock.Load(); {
		case known:
			s.clock.Store(&clockReading{median, queriedAt})
			warning := link.ClockSkewWarning(median, own, own)
			if warning != "" && !skewed {
				s.logger.Warn(warning)
			}
			skewed = warning != ""
		case before != nil && (len(others) == 0 || time.Since(before.local) > clockReadingTTL):
			s.clock.Store(nil)
		}
		select {
		case <-ctx.Done():
		case <-time.After(delay):
		case <-clockChanged:
			delay = 0 // the other clocks may be set in a moment too
		}
	}
	return nil
}

// yieldToTrustedClock transfers leadership from this server, whose clock is wrong, because the leader's
// clock starts periodic jobs and dates all records.
func (s *Server) yieldToTrustedClock(own, median time.Time, others []Progress) {
	successor, found := successorByClock(own, median, others)
	if !found || !s.Leadership().Self {
		return
	}
	s.logger.Warn("transferring leadership, because this host's clock is wrong", "node", successor)
	if _, err := s.Transfer(successor); err != nil {
		s.logger.Warn("cannot transfer leadership, retrying", "node", successor, "err", err)
	}
}

// successorByClock returns a voter that can write, and trusts a clock that is clearly closer to the
// median than own, and not far from it.
func successorByClock(own, median time.Time, others []Progress) (id cluster.ID, found bool) {
	for _, p := range others {
		at := time.Unix(0, p.Clock)
		isBetter := p.Clock != 0 && own.Sub(median).Abs()-at.Sub(median).Abs() > hosthealth.CriticalSkew &&
			!timeutil.IsFromTheFuture(at, median) && !timeutil.IsFromTheFuture(median, at)
		if isBetter && p.Disk == "" && !p.Rejoining && slices.Contains(p.Voters, p.Node) {
			return p.Node, true
		}
	}
	return id, false
}

// medianTime returns the median of the local time and the times that other servers report, or the later
// of the two middle values. If that is an untrusted clock, it returns the earliest trusted one. known is
// false if no other server reports a time.
func medianTime(own time.Time, trusted bool, others []Progress) (at time.Time, known bool) {
	var all []time.Time
	behind := 0
	for _, remote := range others {
		if remote.ClockBehind {
			behind++
		} else if remote.Clock != 0 {
			all = append(all, time.Unix(0, remote.Clock))
		}
	}
	if len(all) == 0 {
		return own, false
	}
	if trusted {
		all = append(all, own)
	} else {
		behind++
	}
	slices.SortFunc(all, time.Time.Compare)
	return all[max(0, (behind+len(all))/2-behind)], true
}

const (
	// tokenGCInterval is the time between checks for expired ACL tokens.
	tokenGCInterval = 5 * time.Minute
	// expiredTokenRetention is how long a token stays visible after it expires. This server must
	// also have been the leader for that long before it deletes any: a wrong clock may be corrected
	// meanwhile, and deletion is permanent.
	expiredTokenRetention = time.Hour
)

// gcExpiredTokens deletes ACL tokens that expired long ago, until ctx is done.
func (s *Server) gcExpiredTokens(ctx context.Context) error {
	for timeutil.Sleep(ctx, expiredTokenRetention); ctx.Err() == nil; timeutil.Sleep(ctx, tokenGCInterval) {
		for more := !s.config.Clock.IsBehind(); more && ctx.Err() == nil; {
			err := s.state.updateMeta(ctx, metaUpdate{now: time.Now(), decide: func(sn *state.Snapshot) (over []state.MetaSwap, err error) {
				over, err = acl.CollectExpired(sn, s.Time().Add(-expiredTokenRetention))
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
