// This file lets a follower catch up with the leader before it serves a read.

package server

import (
	"context"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// catchUpTimeout is how long a follower waits for entries that the leader has applied. In an
	// idle cluster it learns of a commit after up to twice commitTimeout.
	catchUpTimeout = 3 * commitTimeout
	// catchUpPoll is the interval at which the follower checks for these entries.
	catchUpPoll = 5 * time.Millisecond
)

// CatchUp waits until this server's state includes every write that the leader acknowledged before
// the call. It reports whether the state still lags behind the leader's after catchUpTimeout. It
// reports false if no leader is reachable, because no newer state is available then.
func (s *Server) CatchUp(ctx context.Context) (lagging bool) {
	leader := s.Leadership()
	if leader.Self || leader.ID.IsZero() || leader.ID == s.config.Identity.ID() {
		return false
	}
	target, err := QueryProgress(ctx, s.config.Dialer, leader.ID, s.Epoch())
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	// Raft counts an entry as applied before the state shows it, so its index alone is only an
	// approximation, for leaders that report no StateIndex.
	for s.Snapshot().Index() < target.StateIndex || target.StateIndex == 0 && s.raftNode.raft.AppliedIndex() < target.Applied {
		if ctx.Err() != nil {
			return true
		}
		timeutil.Sleep(ctx, catchUpPoll)
	}
	return false
}
