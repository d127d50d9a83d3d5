package acl

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// OneTime stands for a token until it is traded for it, or ends. The state finds it by a digest of its secret. It stays until its end:
// whoever trades it and does not hear the answer may ask again.
type OneTime struct {
	Accessor string // of the token
	Ends     time.Time
	Traded   string // the request that did; "": none has
}

const oneTimeKeyPrefix = "access/once/" // and the digest of a secret: OneTime

// OneTimeOf is what the secret is of, nil if it is of nothing.
func OneTimeOf(sn *state.Snapshot, secret string) (*OneTime, error) {
	var index uint64
	return readObject(sn, oneTimeKeyPrefix+Digest(secret), func(*OneTime) (*uint64, *uint64) { return &index, &index })
}

// PutOneTime is the change that stores it.
func PutOneTime(sn *state.Snapshot, o *OneTime, secret string) (state.MetaSwap, error) {
	return putObject(sn, oneTimeKeyPrefix+Digest(secret), o)
}

// Ended reports whether the token has ended at that time. Nobody may use it from then on.
func Ended(t *cluster.ACLToken, now time.Time) bool {
	return t.ExpirationTime != nil && !now.Before(*t.ExpirationTime)
}

// Over is the change that forgets a few of the tokens that ended before that time, and of what stood for them; nothing, if there are none.
func Over(sn *state.Snapshot, before time.Time) ([]state.MetaSwap, error) {
	var swaps []state.MetaSwap
	for t, err := range Tokens(sn) {
		if err != nil {
			return nil, err
		}
		if Ended(&t.ACLToken, before) {
			swaps = append(swaps, DropToken(sn, t.AccessorID)...)
		}
		if len(swaps) >= maxGCSwaps {
			return swaps, nil
		}
	}
	for key, text := range sn.Metas(oneTimeKeyPrefix) {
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

// maxGCSwaps keep the log's entries small.
const maxGCSwaps = 500
