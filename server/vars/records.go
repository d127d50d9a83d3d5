package vars

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

const variableKeyPrefix = "vars/" // and its namespace, a slash and its path: a Record

// Record is a variable as the state has it: a line of JSON, and then the sealed items.
type Record struct {
	Lock        *Lock  `json:",omitempty"` // nil: whoever wants may hold it. It stands first, so that Held finds it fast
	Namespace   string `json:"-"`
	Path        string `json:"-"`
	CreateIndex uint64 `json:",omitempty"` // in the state 0: its newest change made it
	ModifyIndex uint64 `json:",omitempty"` // in the state 0: its newest change is what people made; else it was sealed anew since
	CreateTime  int64  // unix nanoseconds
	ModifyTime  int64  // unix nanoseconds
	Key         string // the ID of the data key
	Sealed      []byte `json:"-"`
}

// Open opens the items of a record that is in the snapshot; Keys.Open does.
type Open func(*state.Snapshot, *Record) (map[string]string, error)

// PathKey is what to wait for: it changes when the variable does, also by coming and going.
func PathKey(namespace, path string) state.Key {
	return state.MetaKey(variableKeyPrefix + namespace + "/" + path)
}

// PrefixKey is what to wait for: it changes whenever a variable does whose path begins so, and when others in the same folder do.
// cluster.AllNamespaces stands for all.
func PrefixKey(namespace, prefix string) state.Key {
	if namespace == cluster.AllNamespaces {
		return state.MetasKey(variableKeyPrefix)
	}
	return state.MetasKey(variableKeyPrefix + namespace + "/" + prefix[:strings.LastIndex(prefix, "/")+1])
}

// Get is the variable with its items, nil if there is none.
func Get(sn *state.Snapshot, open Open, namespace, path string) (*cluster.Variable, error) {
	r, err := Find(sn, namespace, path)
	if err != nil || r == nil {
		return nil, err
	}
	return r.Variable(sn, open)
}

// List goes through the variables whose paths begin with the prefix, by path; a nil open leaves out their items.
// cluster.AllNamespaces stands for all.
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

// Find is the record of the variable, nil if there is none.
func Find(sn *state.Snapshot, namespace, path string) (*Record, error) {
	key := variableKeyPrefix + namespace + "/" + path
	text := sn.Meta(key)
	if text == nil {
		return nil, nil
	}
	return decodeRecord(sn, key, text)
}

// Records goes through the records whose paths begin with the prefix. cluster.AllNamespaces stands for all.
func Records(sn *state.Snapshot, namespace, prefix string) iter.Seq2[*Record, error] {
	from := variableKeyPrefix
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
	r.Namespace, r.Path, _ = strings.Cut(strings.TrimPrefix(key, variableKeyPrefix), "/")
	head, sealed, _ := bytes.Cut(text, []byte("\n"))
	if err := json.Unmarshal(head, r); err != nil {
		return nil, fmt.Errorf("read variable %q from the state: %w", r.Path, err)
	}
	r.Sealed = sealed
	if r.ModifyIndex == 0 {
		r.ModifyIndex = sn.KeyIndex(state.MetaKey(key))
	}
	if r.CreateIndex == 0 {
		r.CreateIndex = r.ModifyIndex
	}
	return r, nil
}

// Variable is the record as people see it; a nil open leaves out the items. It does not tell the ID of the lock, which is the holder's alone.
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

// Put is the change that stores the record in place of what the snapshot has.
func Put(sn *state.Snapshot, r *Record) (state.MetaSwap, error) {
	head, err := json.Marshal(r)
	key := variableKeyPrefix + r.Namespace + "/" + r.Path
	return state.MetaSwap{Key: key, Old: sn.Meta(key), New: append(append(head, '\n'), r.Sealed...)}, err
}

// Drop is the change that forgets the variable.
func Drop(sn *state.Snapshot, namespace, path string) state.MetaSwap {
	key := variableKeyPrefix + namespace + "/" + path
	return state.MetaSwap{Key: key, Old: sn.Meta(key)}
}
