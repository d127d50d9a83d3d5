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

func (c *SetMeta) kind() Kind       { return KindSetMeta }
func (c *SwapMeta) kind() Kind      { return KindSwapMeta }
func (c *SetMeta) at() int64        { return c.At }
func (c *SwapMeta) at() int64       { return c.At }
func (c *SetMeta) request() string  { return "" }
func (c *SwapMeta) request() string { return c.RequestID }

func (c *SetMeta) apply(w *writer) (Result, error) {
	if _, ok := w.meta.Get(c.Key); ok && c.Create {
		return Result{}, cluster.Errorf(cluster.CodeConflict, "set %q: it is already set", c.Key)
	}
	w.setMeta(c.Key, c.Value)
	return Result{}, nil
}

func (c *SwapMeta) apply(w *writer) (Result, error) {
	for _, s := range c.Swaps {
		entry, exists := w.meta.Get(s.Key)
		if exists != (s.Old != nil) || exists && !bytes.Equal(entry.value, s.Old) {
			return Result{}, cluster.Errorf(cluster.CodeConflict, "update %q: it was modified concurrently", s.Key)
		}
	}
	for _, s := range c.Swaps {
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

func (c *SetMeta) encode(e *codec.Encoder) {
	e.String(c.Key)
	encodeValue(e, c.Value)
	e.Bool(c.Create)
}

func (c *SetMeta) decode(d *codec.Decoder) {
	c.At = d.Base
	c.Key = d.String()
	c.Value = decodeValue(d)
	c.Create = d.Bool()
}

func (c *SwapMeta) encode(e *codec.Encoder) {
	e.Bytes(c.RequestID)
	codec.EncodeSlice(e, c.Swaps, func(s *MetaSwap) {
		e.String(s.Key)
		encodeValue(e, s.Old)
		encodeValue(e, s.New)
	})
}

func (c *SwapMeta) decode(d *codec.Decoder) {
	c.At = d.Base
	c.RequestID = string(d.Bytes())
	c.Swaps = codec.DecodeSlice(d, func(s *MetaSwap) {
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
