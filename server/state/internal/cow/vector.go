// This file implements Vector, a sparse copy-on-write array.

package cow

import (
	"iter"
	"slices"
)

const (
	leafBits   = 5
	leafSize   = 1 << leafBits
	branchBits = 6 // so that ownLeaves fits into one word
	branchSize = 1 << branchBits
	rootSpan   = leafSize * branchSize
)

type leaf[T any] [leafSize]*T

type branch[T any] struct {
	batch     uint64 // the batch that made this copy and may modify it
	ownLeaves uint64 // bit i is set if that batch also made leaf i
	leaves    [branchSize]*leaf[T]
}

// Vector is a sparse copy-on-write array of pointers. Between two calls of Freeze, the writer
// copies each shared node once and then changes it in place. The zero value is empty.
type Vector[T any] struct {
	branches []*branch[T]
	batch    uint64
	shared   bool // a frozen copy shares branches
}

// At returns the value at index i, or nil.
func (v *Vector[T]) At(i uint32) *T {
	b := i / rootSpan
	if int(b) >= len(v.branches) || v.branches[b] == nil {
		return nil
	}
	l := v.branches[b].leaves[i/leafSize%branchSize]
	if l == nil {
		return nil
	}
	return l[i%leafSize]
}

// Set stores the value at index i. nil removes it.
func (v *Vector[T]) Set(i uint32, value *T) {
	if v.shared {
		v.branches, v.shared = slices.Clone(v.branches), false
	}
	for int(i/rootSpan) >= len(v.branches) {
		v.branches = append(v.branches, nil)
	}
	b := v.branches[i/rootSpan]
	if b == nil {
		b = &branch[T]{batch: v.batch}
		v.branches[i/rootSpan] = b
	} else if b.batch != v.batch {
		copied := *b
		copied.batch, copied.ownLeaves = v.batch, 0
		b = &copied
		v.branches[i/rootSpan] = b
	}
	at := i / leafSize % branchSize
	l := b.leaves[at]
	if l == nil {
		l = new(leaf[T])
	} else if b.ownLeaves>>at&1 == 0 {
		copied := *l
		l = &copied
	}
	b.leaves[at], b.ownLeaves = l, b.ownLeaves|1<<at
	l[i%leafSize] = value
}

// Empty returns an empty vector that the same writer can fill in the same batch.
func (v *Vector[T]) Empty() Vector[T] { return Vector[T]{batch: v.batch} }

// Freeze returns a copy that later changes do not affect. The copy must not be modified.
func (v *Vector[T]) Freeze() Vector[T] {
	frozen := Vector[T]{branches: v.branches}
	v.batch++
	v.shared = true
	return frozen
}

// Fork returns a modifiable copy of a frozen vector. It does not write to the receiver, so any
// number of goroutines can call it.
func (v *Vector[T]) Fork() Vector[T] {
	fork := Vector[T]{branches: v.branches, shared: true}
	for _, b := range v.branches {
		if b != nil { // the fork must not take any branch for its own
			fork.batch = max(fork.batch, b.batch+1)
		}
	}
	return fork
}

// All iterates over the non-nil values in index order.
func (v *Vector[T]) All() iter.Seq[*T] {
	return func(yield func(*T) bool) {
		for _, b := range v.branches {
			if b == nil {
				continue
			}
			for _, l := range b.leaves {
				if l == nil {
					continue
				}
				for _, value := range l {
					if value != nil && !yield(value) {
						return
					}
				}
			}
		}
	}
}
