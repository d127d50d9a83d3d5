// This file creates the key that encrypts variables, and re-encrypts them after a rotation.

package server

import (
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// initDataKey creates the first encryption key, so that the keyring of a new cluster has an active
// one. If this server cannot, as without the CA key, the first write of a variable creates it. It
// runs on the leader.
func (s *Server) initDataKey(ctx context.Context) error {
	sn, now := s.Snapshot(), time.Now().UnixNano()
	if keys, _, err := vars.DataKeys(sn); err != nil || len(keys) > 0 {
		return nil // reencryptVariables reports unreadable keys
	}
	_, swap, err := s.dataKeys.Rotate(sn, now)
	if err != nil {
		return nil // maintainCAKey logs the problem
	}
	if _, err := s.Apply(ctx, &state.SwapMeta{At: now, Swaps: []state.MetaSwap{swap}}); err != nil {
		return fmt.Errorf("write data key: %w", err)
	}
	return nil
}

// reencryptVariables re-encrypts variables after a key rotation, and deletes keys that are no
// longer used. It resumes the work of a previous leader.
func (s *Server) reencryptVariables(ctx context.Context) error {
	for ctx.Err() == nil {
		sn := s.Snapshot()
		old, err := vars.Old(sn)
		if err != nil {
			return err
		}
		found, lost := len(old), 0
		for len(old) > 0 {
			now := time.Now().UnixNano()
			batch, err := s.dataKeys.RenewBatch(s.Snapshot(), old, now)
			if err != nil {
				return err // retried, for example until this server has the CA key
			}
			if old, lost = batch.Rest, lost+batch.Lost; batch.Swaps == nil {
				continue
			}
			_, err = s.Apply(ctx, &state.SwapMeta{At: now, Swaps: batch.Swaps})
			if err != nil && cluster.CodeOf(err) != cluster.CodeConflict { // a conflict means a concurrent write
				return err
			}
		}
		if found > lost {
			continue // pick up concurrent changes
		}
		if lost > 0 {
			s.logger.Warn("cannot decrypt variables because their key is lost; write them again", "objects", lost)
		}
		swap, some, err := vars.Retire(sn)
		if err != nil {
			return err
		}
		if some {
			if _, err := s.Apply(ctx, &state.SwapMeta{At: time.Now().UnixNano(), Swaps: []state.MetaSwap{swap}}); err != nil && cluster.CodeOf(err) != cluster.CodeConflict {
				return err
			}
			continue
		}
		if err := s.awaitDataKey(ctx, sn); err != nil {
			return err
		}
	}
	return nil
}

// awaitDataKey returns when the encryption keys differ from those in the snapshot, or ctx is done.
func (s *Server) awaitDataKey(ctx context.Context, sn *state.Snapshot) error {
	before, _, err := vars.DataKeys(sn)
	for now := before; err == nil && ctx.Err() == nil && len(now) == len(before) && (len(now) == 0 || now[0].ID == before[0].ID); {
		planner.Await(ctx, s.store, sn.KeyIndex(vars.KeysKey()), time.Time{}, nil, vars.KeysKey())
		sn = s.Snapshot()
		now, _, err = vars.DataKeys(sn)
	}
	return err
}
