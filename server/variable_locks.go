package server

import (
	"context"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// RenewLock gives the lock of a variable its whole time again; false: it is being taken from its holder. For the leader. Whoever tells the
// holder asks Barrier first: another server may lead by now.
func (s *Server) RenewLock(id string) bool { return s.lockRenewals.Renew(id, time.Now()) }

// expireVariableLocks takes the locks of variables from holders who do not renew them, and has others hold those variables when their delay is over.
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
			if err != nil && cluster.CodeOf(err) != cluster.CodeConflict { // its holder was changing it: look again
				return err
			}
		}
		if len(due) > 0 {
			continue
		}
		planner.Await(ctx, s.store, sn.KeyIndex(key), next, nil, key)
		if !next.IsZero() && time.Since(next) > maxLeaderPause {
			s.lockRenewals.Forget() // this server stood still, and nobody could renew
		}
	}
	return nil
}
