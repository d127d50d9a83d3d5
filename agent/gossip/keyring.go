// This file manages the keyring for gossip encryption and key rotation.

package gossip

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/hashicorp/memberlist"
)

const (
	keySize = 32 // AES-256
	maxKeys = 8
)

func checkKeys(keys [][]byte) error {
	if len(keys) == 0 || len(keys) > maxKeys {
		return fmt.Errorf("check gossip keys: got %d, expected 1 to %d", len(keys), maxKeys)
	}
	for i, k := range keys {
		if len(k) != keySize {
			return fmt.Errorf("check gossip keys: key %d has %d bytes, expected %d", i+1, len(k), keySize)
		}
	}
	return nil
}

// Rekey replaces the keyring. The first key encrypts, and all keys decrypt. To rotate without
// losing members, give every node the old and new key, then the new and old key, and then only the
// new key. Rekey is safe to call concurrently at any time.
func (g *Gossip) Rekey(keys [][]byte) error {
	if err := checkKeys(keys); err != nil {
		return err
	}
	g.rekeyMu.Lock()
	defer g.rekeyMu.Unlock()
	return setKeys(g.keyring, keys)
}

// setKeys makes the keyring hold exactly these keys. memberlist removes a key by shifting the later
// ones within a slice that is read concurrently. So only the last key is ever removed, after moving
// those behind an unwanted key to the front.
func setKeys(ring *memberlist.Keyring, keys [][]byte) error {
	for _, k := range keys {
		if err := ring.AddKey(bytes.Clone(k)); err != nil {
			return err
		}
	}
	wanted := func(k []byte) bool {
		return slices.ContainsFunc(keys, func(w []byte) bool { return bytes.Equal(w, k) })
	}
	if err := ring.UseKey(keys[0]); err != nil {
		return err
	}
	for {
		held := ring.GetKeys()
		last := len(held) - 1
		for last >= 0 && wanted(held[last]) {
			last--
		}
		if last < 0 {
			return ring.UseKey(keys[0])
		}
		for _, k := range held[last+1:] {
			if err := ring.UseKey(k); err != nil {
				return err
			}
		}
		if err := ring.RemoveKey(held[last]); err != nil {
			return err
		}
	}
}
