// This file implements one-time tokens, and the garbage collection of expired tokens.

package acl

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// OneTime is a stored one-time token, keyed by the digest of its secret. It is kept until it
// expires, even after its exchange, so that the exchange can be retried.
type OneTime struct {
	Accessor string // of the ACL token
	Ends     time.Time
	Traded   string // the ID of the request that exchanged it, or ""
}

// OneTimeOf returns the one-time token with the secret, or nil.
func OneTimeOf(sn *state.Snapshot, secret string) (*OneTime, error) {
	var index uint64
	return readObject(sn, metakey.ACLOneTimePrefix+Digest(secret), func(*OneTime) (*uint64, *uint64) { return &index, &index })
}

// PutOneTime returns the swap that stores a one-time token.
func PutOneTime(sn *state.Snapshot, o *OneTime, secret string) (state.MetaSwap, error) {
	return putObject(sn, metakey.ACLOneTimePrefix+Digest(secret), o)
}

// maxClockSkew is how far in the future a token's creation may be dated.
const maxClockSkew = time.Hour

// IsExpired reports whether the token has expired at the given time. A token with an expiration time
// also counts as expired if a clock that was ahead has dated it, because it would outlast its TTL.
func IsExpired(t *cluster.ACLToken, now time.Time) bool {
	return t.ExpirationTime != nil && (!now.Before(*t.ExpirationTime) || t.CreateTime.Sub(now) > maxClockSkew)
}

// CollectExpired returns the swaps that garbage collect a batch of the tokens and one-time tokens that
// expired before the given time.
func CollectExpired(sn *state.Snapshot, before time.Time) ([]state.MetaSwap, error) {
	var swaps []state.MetaSwap
	for t, err := range Tokens(sn) {
		if err != nil {
			return nil, err
		}
		if t.ExpirationTime != nil && !before.Before(*t.ExpirationTime) { // not those from the future: this clock may be the wrong one
			swaps = append(swaps, DropToken(sn, t.AccessorID)...)
		}
		if len(swaps) >= maxGCSwaps {
			return swaps, nil
		}
	}
	for key, text := range sn.Metas(metakey.ACLOneTimePrefix) {
		var index uint64
		o, err := readObject(sn, key, func(*OneTime) (*uint64, *uint64) { return &index, &index })
		if err != nil {
			return nil, err
		}
		if o.Ends.Before(before) {
			swaps = append(swaps, state.MetaSwap{Key: key, Old: text})
		}
		if len(swaps) >= maxGCSwaps {
			break
		}
	}
	return swaps, nil
}

// maxGCSwaps keeps Raft entries small.
const maxGCSwaps = 500
