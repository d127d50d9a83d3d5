// Package cow provides the copy-on-write collections behind the state store's immutable snapshots.
//
// Each collection has one writer. Freeze returns a cheap copy that never changes and that any
// number of goroutines can read.
package cow

import (
	"iter"

	"github.com/tidwall/btree"
)

// row is a key with its value.
type row[K, V any] struct {
	key   K
	value V
}

func (r *row[K, V]) pair() (K, V) { return r.key, r.value }

// Map is an ordered copy-on-write map, for tables of moderate size.
//
// Its tree holds *row[K, V] as any, so that all maps share one tree type. The compiler generates the
// methods of each tree type again in every package that can reach it, which takes seconds.
type Map[K, V any] struct {
	tree   *btree.BTreeG[any]
	frozen *Map[K, V] // the last frozen copy; nil after a change
}

// NewMap returns an empty Map whose keys are ordered by compare.
func NewMap[K, V any](compare func(a, b K) int) *Map[K, V] {
	less := func(a, b any) bool { return compare(a.(*row[K, V]).key, b.(*row[K, V]).key) < 0 }
	return &Map[K, V]{tree: btree.NewBTreeGOptions(less, btree.Options{NoLocks: true, Degree: 16})}
}

// Get returns the value of the key, and whether the key exists.
func (m *Map[K, V]) Get(key K) (V, bool) {
	if r, ok := m.tree.Get(&row[K, V]{key: key}); ok {
		return r.(*row[K, V]).value, true
	}
	var none V
	return none, false
}

// Len returns the number of keys.
func (m *Map[K, V]) Len() int { return m.tree.Len() }

// Set stores a value under the key.
func (m *Map[K, V]) Set(key K, value V) {
	m.frozen = nil
	m.tree.Set(&row[K, V]{key, value})
}

// Delete removes the key, if it exists.
func (m *Map[K, V]) Delete(key K) {
	m.frozen = nil
	m.tree.Delete(&row[K, V]{key: key})
}

// From iterates in ascending order, starting at the first key that is not below the given one.
func (m *Map[K, V]) From(key K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		m.tree.Ascend(&row[K, V]{key: key}, func(r any) bool { return yield(r.(*row[K, V]).pair()) })
	}
}

// All iterates over the keys and values in key order.
func (m *Map[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		m.tree.Scan(func(r any) bool { return yield(r.(*row[K, V]).pair()) })
	}
}

// Values iterates over the values in key order.
func (m *Map[K, V]) Values() iter.Seq[V] {
	return func(yield func(V) bool) {
		m.tree.Scan(func(r any) bool { return yield(r.(*row[K, V]).value) })
	}
}

// Freeze returns a copy that later changes do not affect. The copy must not be modified.
func (m *Map[K, V]) Freeze() *Map[K, V] {
	if m.frozen == nil {
		m.frozen = &Map[K, V]{tree: m.tree.Copy()}
	}
	return m.frozen
}

// Fork returns a modifiable copy of a frozen map. It does not write to the receiver, so any number
// of goroutines can call it.
func (m *Map[K, V]) Fork() *Map[K, V] { return &Map[K, V]{tree: ForkTree(m.tree)} }

// ForkTree returns a modifiable copy of a tree without locks that is never modified again. Unlike
// the tree's own Copy, it does not write to the original.
func ForkTree[T any](tree *btree.BTreeG[T]) *btree.BTreeG[T] {
	header := *tree
	return header.Copy()
}
