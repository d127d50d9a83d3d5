package state

import (
	"iter"

	"github.com/tidwall/btree"

	"github.com/cluster/cluster/cluster"
)

// row is a key with its value.
type row[K, V any] struct {
	key   K
	value V
}

// table is an ordered persistent map for what is few: one writer, frozen copies that never change.
// Its tree has pointers, as the compiler makes one tree for all of these, and of values one for
// each kind: 1.7 MB of the program.
type table[K, V any] struct {
	tree   *btree.BTreeG[*row[K, V]]
	frozen *table[K, V] // the newest frozen copy while nothing has changed since
}

func newTable[K, V any](compare func(a, b K) int) *table[K, V] {
	less := func(a, b *row[K, V]) bool { return compare(a.key, b.key) < 0 }
	return &table[K, V]{tree: btree.NewBTreeGOptions(less, btree.Options{NoLocks: true, Degree: 16})}
}

func (t *table[K, V]) get(key K) (V, bool) {
	if r, ok := t.tree.Get(&row[K, V]{key: key}); ok {
		return r.value, true
	}
	var none V
	return none, false
}

func (t *table[K, V]) set(key K, value V) {
	t.frozen = nil
	t.tree.Set(&row[K, V]{key, value})
}

func (t *table[K, V]) remove(key K) {
	t.frozen = nil
	t.tree.Delete(&row[K, V]{key: key})
}

// from goes through the rows in ascending order, beginning with the first key that is not below the
// given one.
func (t *table[K, V]) from(key K) iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		t.tree.Ascend(&row[K, V]{key: key}, func(r *row[K, V]) bool { return yield(r.key, r.value) })
	}
}

func (t *table[K, V]) all() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		t.tree.Scan(func(r *row[K, V]) bool { return yield(r.key, r.value) })
	}
}

// values goes through the values in the order of their keys.
func (t *table[K, V]) values() iter.Seq[V] {
	return func(yield func(V) bool) {
		t.tree.Scan(func(r *row[K, V]) bool { return yield(r.value) })
	}
}

// freeze is a copy that later changes leave alone.
func (t *table[K, V]) freeze() *table[K, V] {
	if t.frozen == nil {
		t.frozen = &table[K, V]{tree: t.tree.Copy()}
	}
	return t.frozen
}

// ageKey orders objects by creation.
type ageKey struct {
	index uint64
	id    cluster.ID
}

func (a ageKey) compare(b ageKey) int {
	switch {
	case a.index < b.index:
		return -1
	case a.index > b.index:
		return 1
	}
	return compareIDs(a.id, b.id)
}
