// This file assigns allocation IDs and finds allocations by ID.

package state

import (
	"encoding/binary"
	"iter"
	"math/bits"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state/internal/codec"
	"github.com/cluster/cluster/server/state/internal/cow"
)

// An allocation's slot is a number embedded in the first four bytes of its ID, the short ID that
// users type. It locates the allocation without an index. There are two ways to assign slots.
//
// The first release assigns the lowest free slot, and embeds it the same way in every cluster.
// Short IDs are then soon reused.
//
// After the NumberAllocs command, slots are monotonic. They are shuffled with a key of the cluster,
// so short IDs differ between clusters and are not reused for billions of allocations. Slots below
// firstMonotonicSlot, and their short IDs, are reserved for the first scheme, so that old and new
// allocations never collide.

// firstMonotonicSlot is the lowest slot that is assigned after NumberAllocs.
const firstMonotonicSlot = 1 << 26

const (
	minTableSize = 1 << 11 // of a table with monotonic slots
	maxTableSize = 1 << 27 // bounds the memory that a corrupt size can cost
)

// epochSlotGap is the number of slots that a recovered cluster skips. It exceeds what the lost
// servers may have assigned after the recovered copy of the state.
const epochSlotGap = 1 << 22

// slotNumbering describes how slots are assigned and embedded in IDs.
type slotNumbering struct {
	key   [16]byte // zero if slots are not monotonic
	epoch uint64   // the cluster's epoch when slots were last skipped
	next  uint32   // the next slot to try, if slots are monotonic
	mask  uint32   // a slot's position in the table is slot&mask; all ones if slots are not monotonic
}

func (n *slotNumbering) isMonotonic() bool { return n.key != [16]byte{} }

// embedSlot returns the ID with the slot embedded.
func (n *slotNumbering) embedSlot(id cluster.ID, slot uint32) cluster.ID {
	if !n.isMonotonic() {
		return id.WithSlot(slot)
	}
	// Cycle walking: the first value outside the reserved range belongs to no other slot.
	slot = n.shuffle(slot)
	for slot < firstMonotonicSlot {
		slot = n.shuffle(slot)
	}
	return id.WithSlot(slot)
}

// slotOf is the inverse of embedSlot.
func (n *slotNumbering) slotOf(id cluster.ID) uint32 {
	slot := id.Slot()
	if slot < firstMonotonicSlot || !n.isMonotonic() {
		return slot
	}
	slot = n.unshuffle(slot)
	for slot < firstMonotonicSlot {
		slot = n.unshuffle(slot)
	}
	return slot
}

// shuffle is a keyed 32-bit permutation, a four-round Feistel network. It is not meant to be
// secure, only to make clusters differ.
func (n *slotNumbering) shuffle(x uint32) uint32 {
	left, right := x>>16, x&0xffff
	for i := 0; i < len(n.key); i += 4 {
		left, right = right, left^n.feistelRound(i, right)
	}
	return left<<16 | right
}

// unshuffle is the inverse of shuffle.
func (n *slotNumbering) unshuffle(x uint32) uint32 {
	left, right := x>>16, x&0xffff
	for i := len(n.key) - 4; i >= 0; i -= 4 {
		left, right = right^n.feistelRound(i, left), left
	}
	return left<<16 | right
}

func (n *slotNumbering) feistelRound(i int, half uint32) uint32 {
	return (half ^ binary.LittleEndian.Uint32(n.key[i:])) * 0x9E3779B1 >> 16
}

// slotAfter returns the next slot. The highest wraps around to firstMonotonicSlot.
func slotAfter(slot uint32) uint32 { return max(slot+1, firstMonotonicSlot) }

// allocTable finds allocations by slot. With monotonic slots it is a ring that is at most half
// full, and a slot whose position is taken is skipped.
type allocTable struct {
	slotNumbering
	entries cow.Vector[cluster.Allocation]
}

// at returns the allocation at the slot's position. If the slot is in use, that is its allocation.
func (t *allocTable) at(slot uint32) *cluster.Allocation { return t.entries.At(slot & t.mask) }

// find returns the allocation with the ID, or nil.
func (t *allocTable) find(id cluster.ID) *cluster.Allocation {
	if a := t.at(t.slotOf(id)); a != nil && a.ID == id {
		return a
	}
	return nil
}

func (t *allocTable) set(slot uint32, a *cluster.Allocation) { t.entries.Set(slot&t.mask, a) }

// all iterates over the allocations in table order.
func (t *allocTable) all() iter.Seq[*cluster.Allocation] { return t.entries.All() }

// freeze returns an immutable copy.
func (t *allocTable) freeze() allocTable { return allocTable{t.slotNumbering, t.entries.Freeze()} }

// nextSlot returns the slot for a new allocation, which must be stored before the next call.
func (w *writer) nextSlot() uint32 {
	t := &w.allocs
	if !t.isMonotonic() {
		return w.usedSlots.lowestFree()
	}
	if w.usedSlots.n > int(t.mask/2) {
		w.resizeAllocTable(t.mask<<1 | 1)
	}
	for {
		slot := t.next
		t.next = slotAfter(slot)
		if !w.usedSlots.has(slot & t.mask) {
			return slot
		}
	}
}

// resizeAllocTable resizes the table. Each allocation must have its own position in the new size.
func (w *writer) resizeAllocTable(mask uint32) {
	old := w.allocs
	w.allocs.mask, w.allocs.entries, w.usedSlots = mask, old.entries.Empty(), slotSet{}
	for node := range w.nodes.All() { // nodes list all slots, so the allocations need not be read
		for _, slot := range node.slots {
			w.allocs.set(slot, old.at(slot))
			w.usedSlots.take(slot & mask)
		}
	}
}

// NumberAllocs makes allocation slots monotonic, so that short IDs are not reused. If they already
// are, a newer epoch skips a range of slots, and any other command changes nothing.
type NumberAllocs struct {
	At    int64
	Key   [16]byte // random
	Epoch uint64   // the cluster's epoch, which changes with each recovery
}

func (n *NumberAllocs) kind() Kind      { return KindNumberAllocs }
func (n *NumberAllocs) at() int64       { return n.At }
func (n *NumberAllocs) request() string { return "" }

func (n *NumberAllocs) apply(w *writer) (Result, error) {
	t := &w.allocs
	switch {
	case n.Key == [16]byte{}:
		return Result{}, cluster.Errorf(cluster.CodeInvalid, "number allocations: the key is zero")
	case !t.isMonotonic():
		highest := uint32(0)
		for a := range t.all() {
			highest = max(highest, t.slotOf(a.ID))
		}
		t.key, t.epoch, t.next = n.Key, n.Epoch, firstMonotonicSlot
		w.resizeAllocTable(max(minTableSize, uint32(1)<<bits.Len32(highest)) - 1)
	case n.Epoch > t.epoch:
		t.epoch, t.next = n.Epoch, max(t.next+epochSlotGap, firstMonotonicSlot)
	}
	return Result{}, nil
}

func (n *NumberAllocs) encode(e *codec.Encoder) {
	e.RawID(n.Key)
	e.Uint(n.Epoch)
}

func (n *NumberAllocs) decode(d *codec.Decoder) {
	n.At = d.Base
	n.Key = d.RawID()
	n.Epoch = d.Uint()
}

// Numbered reports whether NumberAllocs has already been applied for the epoch.
func (sn *Snapshot) Numbered(epoch uint64) bool {
	return sn.allocs.isMonotonic() && sn.allocs.epoch >= epoch
}

func (n *slotNumbering) encode(e *codec.Encoder) {
	e.RawID(n.key)
	e.Uint(n.epoch)
	e.Uint(uint64(n.next))
	e.Uint(uint64(n.mask))
}

func (n *slotNumbering) decode(d *codec.Decoder) {
	n.key, n.epoch = d.RawID(), d.Uint()
	next, mask := d.Uint(), d.Uint()
	if !n.isMonotonic() || next != uint64(uint32(next)) || next < firstMonotonicSlot || mask >= maxTableSize || mask&(mask+1) != 0 {
		d.Fail("next slot is %d in a table of size %d", next, mask+1)
	}
	n.next, n.mask = uint32(next), uint32(mask)
}
