package cluster

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"slices"
)

// Keyring holds the gossip encryption keys as the servers store them. The first key encrypts, and
// all decrypt. A Keyring is immutable.
//
// Key rotation has three stages: old and new key, new and old key, and the new key alone. Each
// stage starts when every live node has the previous one.
type Keyring struct {
	Version uint64   // increases with each change
	Keys    [][]byte // 32 bytes each, secret
	Spread  bool     // the last key is being distributed, and becomes the first next
}

// KeyringKeySize is the length of a key in bytes, for AES-256.
const KeyringKeySize = 32

// Rotate returns the first stage of a rotation to a new key. ok is false while another rotation is
// in progress.
func (k Keyring) Rotate(key []byte) (next Keyring, ok bool) {
	if len(k.Keys) != 1 {
		return k, false
	}
	return Keyring{Version: k.Version + 1, Keys: [][]byte{k.Keys[0], bytes.Clone(key)}, Spread: true}, true
}

// Next returns the next stage of the rotation, for when every live node has this one. ok is false
// after the last stage.
func (k Keyring) Next() (next Keyring, ok bool) {
	switch {
	case len(k.Keys) < 2:
		return k, false
	case k.Spread:
		last := len(k.Keys) - 1
		keys := append([][]byte{k.Keys[last]}, k.Keys[:last]...)
		return Keyring{Version: k.Version + 1, Keys: keys}, true
	}
	return Keyring{Version: k.Version + 1, Keys: slices.Clone(k.Keys[:1])}, true
}

// Valid reports whether the keyring can be used.
func (k Keyring) Valid() bool {
	return k.Version > 0 && len(k.Keys) > 0 && len(k.Keys) <= 2 &&
		!slices.ContainsFunc(k.Keys, func(key []byte) bool { return len(key) != KeyringKeySize })
}

// KeyName returns a fingerprint of the key for display. The key cannot be derived from it.
func KeyName(key []byte) string {
	sum := sha256.Sum256(append([]byte("cluster gossip key "), key...))
	return hex.EncodeToString(sum[:6])
}
