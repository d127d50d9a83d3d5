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
	"github.com/cluster/cluster/server/state"
)

// dataKeysKey is where the state has the data keys: []DataKey. The first seals; the others are there as long as something is sealed by them.
const dataKeysKey = "data-keys"

// DataKey is a key that items of variables are sealed with.
type DataKey struct {
	ID      string
	Sealed  []byte // its 32 bytes, by Safe
	Created int64  // unix nanoseconds
}

const (
	keyPurpose = "data key of variables"
	keySize    = 32 // AES-256
)

// Safe keeps the data keys. Its methods may be called concurrently.
type Safe interface {
	// SealSecret is the secret as the state may have it; purpose says what it is. CodeUnavailable while the server has no key.
	SealSecret(purpose string, secret []byte) ([]byte, error)
	// OpenSecret is what SealSecret sealed, on any server.
	OpenSecret(purpose string, sealed []byte) ([]byte, error)
}

// Keys opens and seals items. Its methods may be called concurrently.
type Keys struct {
	Safe    Safe
	mu      sync.Mutex             // guards opened
	ciphers map[string]cipher.AEAD // by the key's ID
}

// DataKeys are the keys of the state, the one that seals first, and the fact as it stands there.
func DataKeys(sn *state.Snapshot) (keys []DataKey, text []byte, err error) {
	if text = sn.Meta(dataKeysKey); text == nil {
		return nil, nil, nil
	}
	if err := json.Unmarshal(text, &keys); err != nil {
		return nil, nil, fmt.Errorf("read data keys from the state: %w", err)
	}
	return keys, text, nil
}

// Open is the items of a record that is in the snapshot.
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
	if json.Unmarshal(text, &items) != nil { // whose error would show a part of it
		return nil, fmt.Errorf("decrypt variable %q: its content is not a list of items", r.Path)
	}
	return items, nil
}

// additionalData is what sealed items belong to: put elsewhere they do not open.
func additionalData(r *Record) []byte { return []byte(r.Namespace + "/" + r.Path) }

// Seal gives the record these items, and returns what must stand with it in one change: the first variable brings the first key, and no other is
// stored with a key that is no longer the one.
func (k *Keys) Seal(sn *state.Snapshot, r *Record, items map[string]string, now int64) ([]state.MetaSwap, error) {
	key, swaps, err := k.activeKey(sn, now)
	if err != nil {
		return nil, err
	}
	aead, err := k.cipherFor(key)
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(items)
	if err != nil {
		return nil, fmt.Errorf("encrypt variable %q: %w", r.Path, err)
	}
	nonce := make([]byte, aead.NonceSize(), aead.NonceSize()+len(text)+aead.Overhead())
	rand.Read(nonce)
	r.Key, r.Sealed = key.ID, aead.Seal(nonce, nonce, text, additionalData(r))
	return swaps, nil
}

// activeKey is the key that seals now, and the change that holds only while it does. Where there is none, or this cluster cannot open it any more,
// it is a new one, which the change stores.
func (k *Keys) activeKey(sn *state.Snapshot, now int64) (*DataKey, []state.MetaSwap, error) {
	keys, text, err := DataKeys(sn)
	if err != nil {
		return nil, nil, err
	}
	if len(keys) > 0 {
		if _, err := k.cipherFor(&keys[0]); err == nil || cluster.CodeOf(err) == cluster.CodeUnavailable {
			return &keys[0], []state.MetaSwap{{Key: dataKeysKey, Old: text, New: text}}, err
		}
	}
	key, swap, err := k.Rotate(sn, now)
	return key, []state.MetaSwap{swap}, err
}

// Rotate is the change that has another key seal from now on.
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
	return &key, state.MetaSwap{Key: dataKeysKey, Old: old, New: text}, err
}

// KeysKey is what to wait for: it changes when another key seals.
func KeysKey() state.Key { return state.MetaKey(dataKeysKey) }

// Old are the records that another key than the first has sealed.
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

// Renew is the change that seals a record of the snapshot by the first key. For people the variable stays as it was.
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

// Retire is the change that forgets the keys by which nothing is sealed; ok is false if there are none.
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
	return state.MetaSwap{Key: dataKeysKey, Old: text, New: next}, true, err
}

// cipherFor is the key ready for use.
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
