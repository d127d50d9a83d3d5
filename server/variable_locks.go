// This file renews and expires variable locks.

package server

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// RenewLock resets the TTL of a variable lock. It returns false if the lock is already being
// revoked. It must be called on the leader. Call Barrier before responding to the holder, because
// another server may have become the leader.
func (s *Server) RenewLock(id string) bool { return s.lockRenewals.Renew(id, time.Now()) }

// lockScanPause is the pause per variable after a search for locks. It can only delay an expiry.
const lockScanPause = 10 * time.Microsecond

// expireVariableLocks revokes variable locks that are not renewed, and makes them available again
// after their lock delay.
func (s *Server) expireVariableLocks(ctx context.Context) error {
	s.lockRenewals.Forget()
	key := vars.PrefixKey(cluster.AllNamespaces, "")
	for ctx.Err() == nil {
		sn := s.Snapshot()
		due, next := s.lockRenewals.Due(vars.Held(sn), time.Now())
		for _, r := range due {
			swap, err := vars.Put(sn, r)
			if err != nil {
				return err
			}
			_, err = s.Apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), Swaps: []state.MetaSwap{swap}})
			if err != nil && cluster.CodeOf(err) != cluster.CodeConflict { // after a conflict with the holder, check again
				return err
			}
		}
		if len(due) > 0 {
			continue
		}
		planner.PauseAfterScan(ctx, vars.Count(sn), lockScanPause)
		planner.Await(ctx, s.store, sn.Index(), next, nil, key)
		if !next.IsZero() && time.Since(next) > maxLeaderPause {
			s.lockRenewals.Forget() // this server was stalled, so no holder could renew
		}
	}
	return nil
}
