// This file decides when commands are stored with typed fields, which release 0.3.0 cannot read.

package server

import (
	"context"
	"fmt"
	"time"

	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// typedFieldsDelay is how long all servers of an upgraded cluster must support typed fields before
// they are stored. Until then, a failed upgrade of the last server can be rolled back.
const typedFieldsDelay = 15 * time.Minute

// StoresTypedFields reports whether commands keep their typed fields; see [state.EncodeTyped].
func (s *Server) StoresTypedFields() bool {
	sn := s.Snapshot()
	return sn.HasTypedFields() || sn.Meta(metakey.TypedFields) != nil && s.CheckSupported(state.KindTypedFields) == nil
}

// enableTypedFields enables typed fields in a cluster that an older release bootstrapped. It skips the
// delay if that release already cannot read the state. It runs on the leader, and returns when they are
// enabled or ctx is done.
func (s *Server) enableTypedFields(ctx context.Context) error {
	for since := time.Now(); ctx.Err() == nil; timeutil.Sleep(ctx, featureCheckInterval) {
		switch sn := s.Snapshot(); {
		case sn.Meta(metakey.TypedFields) != nil:
			return nil
		case s.CheckSupported(state.KindTypedFields) != nil:
			since = time.Now()
		case time.Since(since) >= typedFieldsDelay || sn.HasTypedFormat():
			enable := &state.SetMeta{At: time.Now().UnixNano(), Key: metakey.TypedFields, Value: []byte("1")}
			if _, err := s.Apply(ctx, enable); err != nil {
				return fmt.Errorf("enable typed fields: %w", err)
			}
			s.logger.Info("enabled state format 13; the servers can no longer be downgraded to 0.3.0")
		}
	}
	return nil
}
