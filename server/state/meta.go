// This file implements meta keys, a small key-value store for cluster-wide data.

package state

import (
	"bytes"
	"slices"

	"github.com/cluster/cluster/cluster"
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
	if _, ok := w.meta.get(c.Key); ok && c.Create {
		return Result{}, cluster.Errorf(cluster.CodeConflict, "set %q: it is already set", c.Key)
	}
	w.setMeta(c.Key, c.Value)
	return Result{}, nil
}

func (c *SwapMeta) apply(w *writer) (Result, error) {
	for _, s := range c.Swaps {
		entry, exists := w.meta.get(s.Key)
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
		was, _ := w.meta.get(key)
		w.recordChange(Change{Object: Fact(key), Gone: value == nil, Values: &Values{was.value, value}})
	}
	if key == MetaTrackedVersions {
		w.trackedVersions = parseTrackedVersions(value)
	}
	if value == nil {
		w.meta.remove(key)
		w.markRemoved(Meta)
		return
	}
	w.meta.set(key, metaEntry{value, w.index})
	w.markChanged(Meta)
}

func (c *SetMeta) encode(e *encoder) {
	e.string(c.Key)
	encodeValue(e, c.Value)
	e.bool(c.Create)
}

func (c *SetMeta) decode(d *decoder) {
	c.At = d.base
	c.Key = d.string()
	c.Value = decodeValue(d)
	c.Create = d.bool()
}

func (c *SwapMeta) encode(e *encoder) {
	e.bytes(c.RequestID)
	encodeSlice(e, c.Swaps, func(s *MetaSwap) {
		e.string(s.Key)
		encodeValue(e, s.Old)
		encodeValue(e, s.New)
	})
}

func (c *SwapMeta) decode(d *decoder) {
	c.At = d.base
	c.RequestID = string(d.bytes())
	c.Swaps = decodeSlice(d, func(s *MetaSwap) {
		s.Key = d.string()
		s.Old = decodeValue(d)
		s.New = decodeValue(d)
	})
}

// encodeValue writes a meta value, distinguishing empty from nil.
func encodeValue(e *encoder, value []byte) {
	e.bool(value != nil)
	e.bytes(string(value))
}

func decodeValue(d *decoder) []byte {
	set := d.bool()
	value := d.bytes()
	if !set {
		return nil
	}
	return append([]byte{}, value...)
}

func (sn *Snapshot) saveMeta(s *saver) {
	for key, entry := range sn.meta.all() {
		e := s.item(0)
		e.string(key)
		e.bytes(string(entry.value))
		e.uint(entry.index)
	}
}

func (l *loader) loadMeta(d *decoder) {
	key := d.string()
	value := metaEntry{slices.Clone(d.bytes()), d.uint()}
	l.w.meta.set(key, value)
	if key == MetaTrackedVersions {
		l.w.trackedVersions = parseTrackedVersions(value.value)
	}
}
