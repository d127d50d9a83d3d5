// This file implements the data keys that encrypt variables, and their rotation.

package vars

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// DataKey is a key that encrypts variables.
type DataKey struct {
	ID      string
	Sealed  []byte // the 32-byte key, encrypted by [Sealer]
	Created int64  // unix nanoseconds
}

const (
	keyPurpose = "data key of variables"
	keySize    = 32 // AES-256
)

// Sealer encrypts the data keys. Its methods must be safe for concurrent use.
type Sealer interface {
	// SealSecret encrypts secret for the given purpose. It fails with CodeUnavailable while the
	// server has no key.
	SealSecret(purpose string, secret []byte) ([]byte, error)
	// OpenSecret decrypts the result of SealSecret, on any server.
	OpenSecret(purpose string, sealed []byte) ([]byte, error)
}

// Keys encrypts and decrypts items. It is safe for concurrent use.
type Keys struct {
	Safe    Sealer
	mu      sync.Mutex             // guards ciphers
	ciphers map[string]cipher.AEAD // by the key's ID
}

// DataKeys returns the data keys, the active one first, and their raw stored value.
func DataKeys(sn *state.Snapshot) (keys []DataKey, text []byte, err error) {
	if text = sn.Meta(metakey.DataKeys); text == nil {
		return nil, nil, nil
	}
	if err := json.Unmarshal(text, &keys); err != nil {
		return nil, nil, fmt.Errorf("read data keys from the state: %w", err)
	}
	return keys, text, nil
}

// Open decrypts the items of a record from the snapshot.
func (k *Keys) Open(sn *state.Snapshot, r *Record) (map[string]string, error) {
	keys, _, err := DataKeys(sn)
	if err != nil {
		return nil, err
	}
	for i := range keys {
		if keys[i].ID != r.Key {
			continue
		}
		aead, err := k.cipherFor(&keys[i])
		if err != nil {
			return nil, cluster.Errorf(cluster.CodeOf(err), "decrypt variable %q: %w", r.Path, err)
		}
		return openItems(aead, r)
	}
	return nil, fmt.Errorf("decrypt variable %q: its data key %.36s no longer exists: write the variable again", r.Path, r.Key)
}

func openItems(aead cipher.AEAD, r *Record) (items map[string]string, err error) {
	if len(r.Sealed) < aead.NonceSize() {
		return nil, fmt.Errorf("decrypt variable %q: ciphertext is too short (%d bytes)", r.Path, len(r.Sealed))
	}
	text, err := aead.Open(nil, r.Sealed[:aead.NonceSize()], r.Sealed[aead.NonceSize():], additionalData(r))
	if err != nil {
		return nil, fmt.Errorf("decrypt variable %q: it was encrypted with another key or for another path: %w", r.Path, err)
	}
	if json.Unmarshal(text, &items) != nil { // its error would leak part of the plaintext
		return nil, fmt.Errorf("decrypt variable %q: its content is not a list of items", r.Path)
	}
	return items, nil
}

// additionalData binds encrypted items to their namespace and path.
func additionalData(r *Record) []byte { return []byte(r.Namespace + "/" + r.Path) }

// Seal encrypts the items into r, and returns swaps that must be committed with it. They store the
// first data key if needed, and fail if the active key has changed.
func (k *Keys) Seal(sn *state.Snapshot, r *Record, items map[string]string, now int64) ([]state.MetaSwap, error) {
	key, swaps, err := k.activeKey(sn, now)
	if err != nil {
		return nil, err
	}
	if err := k.sealWith(key, r, items); err != nil {
		return nil, err
	}
	return swaps, nil
}

// sealWith encrypts the items into r with the given key.
func (k *Keys) sealWith(key *DataKey, r *Record, items map[string]string) error {
	aead, err := k.cipherFor(key)
	if err != nil {
		return err
	}
	text, err := json.Marshal(items)
	if err != nil {
		return fmt.Errorf("encrypt variable %q: %w", r.Path, err)
	}
	nonce := make([]byte, aead.NonceSize(), aead.NonceSize()+len(text)+aead.Overhead())
	rand.Read(nonce)
	r.Key, r.Sealed = key.ID, aead.Seal(nonce, nonce, text, additionalData(r))
	return nil
}

// activeKey returns the active key, and a swap that succeeds only while it is active. If there is
// no key, or the cluster can no longer decrypt it, the swap stores a new one.
func (k *Keys) activeKey(sn *state.Snapshot, now int64) (*DataKey, []state.MetaSwap, error) {
	keys, text, err := DataKeys(sn)
	if err != nil {
		return nil, nil, err
	}
	if len(keys) > 0 {
		if _, err := k.cipherFor(&keys[0]); err == nil || cluster.CodeOf(err) == cluster.CodeUnavailable {
			return &keys[0], []state.MetaSwap{{Key: metakey.DataKeys, Old: text, New: text}}, err
		}
	}
	key, swap, err := k.Rotate(sn, now)
	return key, []state.MetaSwap{swap}, err
}

// Rotate returns a new data key and the swap that activates it.
func (k *Keys) Rotate(sn *state.Snapshot, now int64) (*DataKey, state.MetaSwap, error) {
	keys, old, err := DataKeys(sn)
	if err != nil {
		return nil, state.MetaSwap{}, err
	}
	var seed [16]byte
	rand.Read(seed[:])
	secret := make([]byte, keySize)
	rand.Read(secret)
	key := DataKey{ID: cluster.IDFrom(seed, 0).String(), Created: now}
	if key.Sealed, err = k.Safe.SealSecret(keyPurpose, secret); err != nil {
		return nil, state.MetaSwap{}, err
	}
	text, err := json.Marshal(append([]DataKey{key}, keys...))
	return &key, state.MetaSwap{Key: metakey.DataKeys, Old: old, New: text}, err
}

// KeysKey returns the watch key of the data keys.
func KeysKey() state.Key { return state.MetaKey(metakey.DataKeys) }

// Old returns the records that are not encrypted with the active key.
func Old(sn *state.Snapshot) (old []*Record, err error) {
	keys, _, err := DataKeys(sn)
	if err != nil || len(keys) < 2 {
		return nil, err
	}
	for r, err := range Records(sn, cluster.AllNamespaces, "") {
		if err != nil {
			return nil, err
		}
		if r.Key != keys[0].ID {
			old = append(old, r)
		}
	}
	return old, nil
}

// Renew returns the swaps that re-encrypt a record with the active key. Users see no change.
func (k *Keys) Renew(sn *state.Snapshot, r *Record, now int64) ([]state.MetaSwap, error) {
	items, err := k.Open(sn, r)
	if err != nil {
		return nil, err
	}
	next := *r
	swaps, err := k.Seal(sn, &next, items, now)
	if err != nil {
		return nil, err
	}
	swap, err := Put(sn, &next)
	return append(swaps, swap), err
}

// The limits of one call of RenewBatch, which keep its Raft entry small. The entry holds each
// ciphertext twice.
const (
	maxBatchRecords = 128
	maxBatchBytes   = 128 << 10
)

// Batch is the result of [Keys.RenewBatch].
type Batch struct {
	Swaps []state.MetaSwap // to be committed together; nil if there is nothing to write
	Rest  []*Record        // the records that did not fit
	Lost  int              // the number of records that cannot be decrypted
}

// RenewBatch is like Renew for as many of the records as fit into one Raft entry. The records may
// be from an older snapshot: it reads them again, and skips those that no longer need it.
func (k *Keys) RenewBatch(sn *state.Snapshot, old []*Record, now int64) (Batch, error) {
	key, guard, err := k.activeKey(sn, now) // once, because it may create a key
	if err != nil {
		return Batch{}, err
	}
	b, size := Batch{Rest: old}, 0
	for len(b.Rest) > 0 && len(b.Swaps) < maxBatchRecords && size < maxBatchBytes {
		r, err := Find(sn, b.Rest[0].Namespace, b.Rest[0].Path)
		if err != nil {
			return Batch{}, err
		}
		if b.Rest = b.Rest[1:]; r == nil || r.Key == key.ID {
			continue
		}
		items, err := k.Open(sn, r)
		if cluster.CodeOf(err) == cluster.CodeUnavailable {
			return Batch{}, err
		}
		if err != nil {
			b.Lost++
			continue
		}
		if err := k.sealWith(key, r, items); err != nil {
			return Batch{}, err
		}
		swap, err := Put(sn, r)
		if err != nil {
			return Batch{}, err
		}
		b.Swaps, size = append(b.Swaps, swap), size+len(swap.New)
	}
	if len(b.Swaps) > 0 {
		b.Swaps = append(guard, b.Swaps...)
	}
	return b, nil
}

// Retire returns the swap that deletes unused inactive keys. ok is false if there are none.
func Retire(sn *state.Snapshot) (swap state.MetaSwap, ok bool, err error) {
	keys, text, err := DataKeys(sn)
	if err != nil {
		return swap, false, err
	}
	old, err := Old(sn)
	if err != nil {
		return swap, false, err
	}
	stay := keys[:min(1, len(keys))]
	for _, key := range keys[len(stay):] {
		if slices.ContainsFunc(old, func(r *Record) bool { return r.Key == key.ID }) {
			stay = append(stay[:len(stay):len(stay)], key)
		}
	}
	if len(stay) == len(keys) {
		return swap, false, nil
	}
	next, err := json.Marshal(stay)
	return state.MetaSwap{Key: metakey.DataKeys, Old: text, New: next}, true, err
}

// cipherFor decrypts a data key and caches its cipher.
func (k *Keys) cipherFor(key *DataKey) (cipher.AEAD, error) {
	k.mu.Lock()
	aead := k.ciphers[key.ID]
	k.mu.Unlock()
	if aead != nil {
		return aead, nil
	}
	secret, err := k.Safe.OpenSecret(keyPurpose, key.Sealed)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(secret)
	if err != nil {
		return nil, fmt.Errorf("decrypt data key %s: %w", key.ID, err)
	}
	if aead, err = cipher.NewGCM(block); err != nil {
		return nil, fmt.Errorf("decrypt data key %s: %w", key.ID, err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.ciphers == nil {
		k.ciphers = map[string]cipher.AEAD{}
	}
	k.ciphers[key.ID] = aead
	return aead, nil
}
