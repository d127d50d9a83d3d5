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
// stage starts when every live node has the previous one: automatically after Rotate, or when an
// operator calls Install, Use and Remove.
type Keyring struct {
	Version uint64   // increases with each change
	Keys    [][]byte // 32 bytes each, secret
	Spread  bool     // the last key is being distributed, and becomes the first next
	Manual  bool     `json:",omitempty"` // an operator installed the second key, and takes the next steps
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
	case len(k.Keys) < 2 || k.Manual:
		return k, false
	case k.Spread:
		last := len(k.Keys) - 1
		keys := append([][]byte{k.Keys[last]}, k.Keys[:last]...)
		return Keyring{Version: k.Version + 1, Keys: keys}, true
	}
	return Keyring{Version: k.Version + 1, Keys: slices.Clone(k.Keys[:1])}, true
}

// Install returns the keyring with key as its second key. Like Use and Remove, it returns k if that
// already is as requested.
func (k Keyring) Install(key []byte) (Keyring, error) {
	switch {
	case k.indexOf(key) >= 0:
		return k, nil
	case k.isRotating():
		return k, errKeyringRotating
	case len(k.Keys) > 1:
		return k, Errorf(CodeInvalid, "install gossip key: the keyring already holds its maximum of two keys: remove the one that is not in use first")
	}
	return Keyring{Version: k.Version + 1, Keys: [][]byte{k.Keys[0], bytes.Clone(key)}, Manual: true}, nil
}

// Use returns the keyring in which key encrypts.
func (k Keyring) Use(key []byte) (Keyring, error) {
	switch i := k.indexOf(key); {
	case i == 0:
		return k, nil
	case i < 0:
		return k, Errorf(CodeInvalid, "use gossip key: it is not in the keyring: install it first")
	case k.isRotating():
		return k, errKeyringRotating
	}
	return Keyring{Version: k.Version + 1, Keys: [][]byte{k.Keys[1], k.Keys[0]}, Manual: true}, nil
}

// Remove returns the keyring without key.
func (k Keyring) Remove(key []byte) (Keyring, error) {
	switch i := k.indexOf(key); {
	case i < 0:
		return k, nil
	case i == 0:
		return k, Errorf(CodeInvalid, "remove gossip key: it is the primary key: use another key first")
	case k.isRotating():
		return k, errKeyringRotating
	}
	return Keyring{Version: k.Version + 1, Keys: slices.Clone(k.Keys[:1])}, nil
}

var errKeyringRotating = Errorf(CodeInvalid, "change gossip keys: a rotation is in progress: `cluster operator gossip keyring list` shows which nodes it is waiting for")

func (k Keyring) isRotating() bool { return len(k.Keys) > 1 && !k.Manual }

func (k Keyring) indexOf(key []byte) int {
	return slices.IndexFunc(k.Keys, func(held []byte) bool { return bytes.Equal(held, key) })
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
