// This file implements the storage of variables.

package vars

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// Record is a stored variable: a line of JSON followed by the encrypted items.
type Record struct {
	Lock        *Lock  `json:",omitempty"` // nil if unlocked; must be first, so that Held finds it by prefix
	Namespace   string `json:"-"`
	Path        string `json:"-"`
	CreateIndex uint64 `json:",omitempty"` // stored as 0 if the last write created it
	ModifyIndex uint64 `json:",omitempty"` // stored as 0 unless it was re-encrypted after the last user write
	CreateTime  int64  // unix nanoseconds
	ModifyTime  int64  // unix nanoseconds
	Key         string // the ID of the data key
	Sealed      []byte `json:"-"`
}

// Open decrypts the items of a record from the snapshot. Keys.Open implements it.
type Open func(*state.Snapshot, *Record) (map[string]string, error)

// PathKey returns the watch key of a variable, which covers its creation and deletion.
func PathKey(namespace, path string) state.Key {
	return state.MetaKey(metakey.VariablePrefix + namespace + "/" + path)
}

// PrefixKey returns a watch key for the variables under a prefix. It also fires for others in the
// same directory. The namespace may be cluster.AllNamespaces.
func PrefixKey(namespace, prefix string) state.Key {
	if namespace == cluster.AllNamespaces {
		return state.MetasKey(metakey.VariablePrefix)
	}
	return state.MetasKey(metakey.VariablePrefix + namespace + "/" + prefix[:strings.LastIndex(prefix, "/")+1])
}

// Get returns a variable with its items, or nil.
func Get(sn *state.Snapshot, open Open, namespace, path string) (*cluster.Variable, error) {
	r, err := Find(sn, namespace, path)
	if err != nil || r == nil {
		return nil, err
	}
	return r.Variable(sn, open)
}

// List yields the variables under the prefix, ordered by path. A nil open omits their items. The
// namespace may be cluster.AllNamespaces.
func List(sn *state.Snapshot, open Open, namespace, prefix string) iter.Seq2[*cluster.Variable, error] {
	return func(yield func(*cluster.Variable, error) bool) {
		for r, err := range Records(sn, namespace, prefix) {
			var v *cluster.Variable
			if err == nil {
				v, err = r.Variable(sn, open)
			}
			if !yield(v, err) {
				return
			}
		}
	}
}

// Count returns the number of variables in all namespaces.
func Count(sn *state.Snapshot) (n int) {
	for range sn.Metas(metakey.VariablePrefix) {
		n++
	}
	return n
}

// Find returns a variable's record, or nil.
func Find(sn *state.Snapshot, namespace, path string) (*Record, error) {
	key := metakey.VariablePrefix + namespace + "/" + path
	text := sn.Meta(key)
	if text == nil {
		return nil, nil
	}
	return decodeRecord(sn, key, text)
}

// Records yields the records under the prefix. The namespace may be cluster.AllNamespaces.
func Records(sn *state.Snapshot, namespace, prefix string) iter.Seq2[*Record, error] {
	from := metakey.VariablePrefix
	if namespace != cluster.AllNamespaces {
		from += namespace + "/" + prefix
	}
	return func(yield func(*Record, error) bool) {
		for key, text := range sn.Metas(from) {
			r, err := decodeRecord(sn, key, text)
			if err == nil && !strings.HasPrefix(r.Path, prefix) {
				continue
			}
			if !yield(r, err) {
				return
			}
		}
	}
}

func decodeRecord(sn *state.Snapshot, key string, text []byte) (*Record, error) {
	r := new(Record)
	r.Namespace, r.Path, _ = strings.Cut(strings.TrimPrefix(key, metakey.VariablePrefix), "/")
	head, sealed, _ := bytes.Cut(text, []byte("\n"))
	if err := json.Unmarshal(head, r); err != nil {
		return nil, fmt.Errorf("read variable %q from the state: %w", r.Path, err)
	}
	r.Sealed = sealed
	if r.ModifyIndex == 0 {
		r.ModifyIndex = sn.KeyIndex(state.MetaKey(key))
	}
	r.CreateIndex = cmp.Or(r.CreateIndex, r.ModifyIndex)
	return r, nil
}

// Variable returns the record's API form. A nil open omits the items. The lock ID is omitted,
// because only its holder may know it.
func (r *Record) Variable(sn *state.Snapshot, open Open) (v *cluster.Variable, err error) {
	v = &cluster.Variable{Namespace: r.Namespace, Path: r.Path, CreateIndex: r.CreateIndex, ModifyIndex: r.ModifyIndex, CreateTime: r.CreateTime, ModifyTime: r.ModifyTime}
	if r.Lock != nil {
		v.Lock = &cluster.VariableLock{TTL: r.Lock.TTL.String(), LockDelay: r.Lock.Delay.String()}
	}
	if open != nil {
		v.Items, err = open(sn, r)
	}
	return v, err
}

// Put returns the swap that stores the record.
func Put(sn *state.Snapshot, r *Record) (state.MetaSwap, error) {
	head, err := json.Marshal(r)
	key := metakey.VariablePrefix + r.Namespace + "/" + r.Path
	return state.MetaSwap{Key: key, Old: sn.Meta(key), New: append(append(head, '\n'), r.Sealed...)}, err
}

// Drop returns the swap that deletes the variable.
func Drop(sn *state.Snapshot, namespace, path string) state.MetaSwap {
	key := metakey.VariablePrefix + namespace + "/" + path
	return state.MetaSwap{Key: key, Old: sn.Meta(key)}
}
