// This file gives the server's components access to the replicated state.

package server

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// stateClient reads this server's state store and commits commands. It is safe for concurrent use.
type stateClient struct {
	store *state.Store
	apply func(context.Context, state.Command) (state.Result, error) // see [Server.Apply]
	// applyAll commits several commands as one entry; see [Server.applyAll].
	applyAll func(context.Context, []state.Command) ([]state.Result, error)
}

// snapshot returns this server's newest state.
func (sc *stateClient) snapshot() *state.Snapshot { return sc.store.Snapshot() }

// maxSwapAttempts limits the attempts of a meta update that conflicts with concurrent updates.
const maxSwapAttempts = 20

// readMeta decodes the JSON value of a meta key, and also returns the raw value. Both are nil if
// the key does not exist.
func readMeta[T any](sn *state.Snapshot, key string) (*T, []byte, error) {
	text := sn.Meta(key)
	if text == nil {
		return nil, nil, nil
	}
	value := new(T)
	if err := json.Unmarshal(text, value); err != nil {
		return nil, nil, fmt.Errorf("read %q from the state: %w", key, err)
	}
	return value, text, nil
}

// metaUpdate is a compare-and-swap update of meta keys. If requestID is set, the update is applied
// at most once.
type metaUpdate struct {
	now       time.Time
	requestID string
	// decide returns the changes to make to the given state, or none.
	decide func(*state.Snapshot) ([]state.MetaSwap, error)
}

// updateMeta computes the update on the newest state and commits it, retrying on conflicts.
func (sc *stateClient) updateMeta(ctx context.Context, c metaUpdate) error {
	for attempt := 1; ; attempt++ {
		sn := sc.snapshot()
		if _, done := sn.CachedResult(c.requestID, c.now.UnixNano()); done {
			return nil
		}
		swaps, err := c.decide(sn)
		if err != nil || len(swaps) == 0 {
			return err
		}
		_, err = sc.apply(ctx, &state.SwapMeta{At: c.now.UnixNano(), RequestID: c.requestID, Swaps: swaps})
		if err == nil || cluster.CodeOf(err) != cluster.CodeConflict {
			return err
		}
		if attempt == maxSwapAttempts {
			return cluster.Errorf(cluster.CodeUnavailable, "too many concurrent updates: %w", err)
		}
	}
}
