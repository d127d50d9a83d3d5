// This file implements meta keys, a small key-value store for cluster-wide data.

package state

import (
	"bytes"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
)

// SetMeta sets a meta key.
type SetMeta struct {
	At     int64
	Key    string
	Value  []byte // nil removes the key
	Create bool   // fail with CodeConflict if the key exists
}

// SwapMeta is an atomic compare-and-swap of several meta keys. If any old value differs, it changes
// nothing and fails with CodeConflict. Each key may appear only once.
type SwapMeta struct {
	At        int64
	RequestID string
	Swaps     []MetaSwap
}

// MetaSwap is the change of one meta key.
type MetaSwap struct {
	Key string
	Old []byte // the expected value; nil if the key must not exist
	New []byte // nil removes the key
}

func (m *SetMeta) kind() Kind       { return KindSetMeta }
func (m *SwapMeta) kind() Kind      { return KindSwapMeta }
func (m *SetMeta) at() int64        { return m.At }
func (m *SwapMeta) at() int64       { return m.At }
func (m *SetMeta) request() string  { return "" }
func (m *SwapMeta) request() string { return m.RequestID }

func (m *SetMeta) apply(w *writer) (Result, error) {
	if _, ok := w.meta.Get(m.Key); ok && m.Create {
		return Result{}, cluster.Errorf(cluster.CodeConflict, "set %q: it is already set", m.Key)
	}
	w.setMeta(m.Key, m.Value)
	return Result{}, nil
}

func (m *SwapMeta) apply(w *writer) (Result, error) {
	for _, s := range m.Swaps {
		entry, exists := w.meta.Get(s.Key)
		if exists != (s.Old != nil) || exists && !bytes.Equal(entry.value, s.Old) {
			return Result{}, cluster.Errorf(cluster.CodeConflict, "update %q: it was modified concurrently", s.Key)
		}
	}
	for _, s := range m.Swaps {
		w.setMeta(s.Key, s.New)
	}
	return Result{}, nil
}

// setMeta sets a meta key, or deletes it if value is nil.
func (w *writer) setMeta(key string, value []byte) {
	w.touched.add(MetaKey(key))
	value = slices.Clone(value)
	if !isRestorePart(key) {
		was, _ := w.meta.Get(key)
		w.recordChange(Change{Object: ChangedMetaKey(key), Gone: value == nil, Values: &Values{was.value, value}})
	}
	if key == MetaTrackedVersions {
		w.trackedVersions = parseTrackedVersions(value)
	}
	if value == nil {
		w.meta.Delete(key)
		w.markRemoved(Meta)
		return
	}
	w.meta.Set(key, metaEntry{value, w.index})
	w.markChanged(Meta)
}

func (m *SetMeta) encode(e *codec.Encoder) {
	e.String(m.Key)
	encodeValue(e, m.Value)
	e.Bool(m.Create)
}

func (m *SetMeta) decode(d *codec.Decoder) {
	m.At = d.Base
	m.Key = d.String()
	m.Value = decodeValue(d)
	m.Create = d.Bool()
}

func (m *SwapMeta) encode(e *codec.Encoder) {
	e.Bytes(m.RequestID)
	codec.EncodeSlice(e, m.Swaps, func(s *MetaSwap) {
		e.String(s.Key)
		encodeValue(e, s.Old)
		encodeValue(e, s.New)
	})
}

func (m *SwapMeta) decode(d *codec.Decoder) {
	m.At = d.Base
	m.RequestID = string(d.Bytes())
	m.Swaps = codec.DecodeSlice(d, func(s *MetaSwap) {
		s.Key = d.String()
		s.Old = decodeValue(d)
		s.New = decodeValue(d)
	})
}

// encodeValue writes a meta value, distinguishing empty from nil.
func encodeValue(e *codec.Encoder, value []byte) {
	e.Bool(value != nil)
	e.Bytes(string(value))
}

func decodeValue(d *codec.Decoder) []byte {
	set := d.Bool()
	value := d.Bytes()
	if !set {
		return nil
	}
	return append([]byte{}, value...)
}

func (sn *Snapshot) saveMeta(s *saver) {
	for key, entry := range sn.meta.All() {
		e := s.item(0)
		e.String(key)
		e.Bytes(string(entry.value))
		e.Uint(entry.index)
	}
}

func (l *loader) loadMeta(d *codec.Decoder) {
	key := d.String()
	value := metaEntry{slices.Clone(d.Bytes()), d.Uint()}
	l.w.meta.Set(key, value)
	if key == MetaTrackedVersions {
		l.w.trackedVersions = parseTrackedVersions(value.value)
	}
}
