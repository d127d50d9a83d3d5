package state

import (
	"encoding/binary"
	"iter"
	"math/bits"

	"github.com/cluster/cluster/cluster"
)

// An allocation's slot is the number that the first four bytes of its ID hide, those that people type: it finds the allocation
// without an index. There are two ways to give slots.
//
// The first is all that the first release knows: the lowest slot that is free, hidden alike in every cluster. A short ID soon
// comes back there for another allocation.
//
// After the command NumberAllocs, slots grow. They are hidden by a key of the cluster, so that other clusters have other short IDs, and none comes
// back before billions of allocations were made. The slots below firstMonotonicSlot, and all short IDs that hide them, are left to the
// first way, so that an allocation from before and a later one never have the same.
const firstMonotonicSlot = 1 << 26

const (
	minTableSize = 1 << 11 // of a table whose slots grow
	maxTableSize = 1 << 27 // what a damaged size may cost
)

// epochSlotGap is how many slots a re-formed cluster leaves out: more than the servers that it lost may have given after the copy of the state
// from which it goes on.
const epochSlotGap = 1 << 22

// slotNumbering is how slots are given and hidden.
type slotNumbering struct {
	key   [16]byte // zero: slots do not grow
	epoch uint64   // of the cluster when slots were last left out
	next  uint32   // the slot to try first, if slots grow
	mask  uint32   // the place of a slot in the table is slot&mask; all ones if slots do not grow
}

func (n *slotNumbering) isMonotonic() bool { return n.key != [16]byte{} }

// embedSlot puts a slot into an ID.
func (n *slotNumbering) embedSlot(id cluster.ID, slot uint32) cluster.ID {
	if !n.isMonotonic() {
		return id.WithSlot(slot)
	}
	// The first number on this path that is not left to the first way belongs to no other slot.
	slot = n.shuffle(slot)
	for slot < firstMonotonicSlot {
		slot = n.shuffle(slot)
	}
	return id.WithSlot(slot)
}

// slotOf is what hide put into an ID.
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

// shuffle is a bijection of 32 bits that the key chooses, a Feistel network of four rounds. It keeps no secret: it makes clusters
// differ.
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

// slotAfter is the slot after this one. The highest is followed by the first that grew.
func slotAfter(slot uint32) uint32 { return max(slot+1, firstMonotonicSlot) }

// allocTable finds allocations by their slots. Where slots grow it is a ring: a slot whose place is taken is passed over, and at most half of the
// places are.
type allocTable struct {
	slotNumbering
	entries vector[cluster.Allocation]
}

// at is the allocation at the place of a slot: that of the slot, if it is in use.
func (t *allocTable) at(slot uint32) *cluster.Allocation { return t.entries.at(slot & t.mask) }

// find is the allocation of that ID, nil if there is none.
func (t *allocTable) find(id cluster.ID) *cluster.Allocation {
	if a := t.at(t.slotOf(id)); a != nil && a.ID == id {
		return a
	}
	return nil
}

func (t *allocTable) set(slot uint32, a *cluster.Allocation) { t.entries.set(slot&t.mask, a) }

// all goes through the allocations in the order of their places.
func (t *allocTable) all() iter.Seq[*cluster.Allocation] { return t.entries.all() }

// freeze is a copy that later changes leave alone.
func (t *allocTable) freeze() allocTable { return allocTable{t.slotNumbering, t.entries.freeze()} }

// nextSlot is for a new allocation, which must be stored before the next slot is asked for.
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

// resizeAllocTable gives the table another size, in which each allocation must have a place of its own.
func (w *writer) resizeAllocTable(mask uint32) {
	old := w.allocs
	w.allocs.mask, w.allocs.entries, w.usedSlots = mask, old.entries.empty(), slotSet{}
	for node := range w.nodes.all() { // which know the slots of all allocations, without a look at each
		for _, slot := range node.slots {
			w.allocs.set(slot, old.at(slot))
			w.usedSlots.take(slot & mask)
		}
	}
}

// NumberAllocs makes the slots of allocations grow from here on, so that no short ID comes back. Where they do already, the next epoch leaves some
// out, and all else changes nothing.
type NumberAllocs struct {
	At    int64
	Key   [16]byte // random
	Epoch uint64   // of the cluster: how often it was re-formed
}

func (c *NumberAllocs) kind() Kind      { return KindNumberAllocs }
func (c *NumberAllocs) at() int64       { return c.At }
func (c *NumberAllocs) request() string { return "" }

func (c *NumberAllocs) apply(w *writer) (Result, error) {
	t := &w.allocs
	switch {
	case c.Key == [16]byte{}:
		return Result{}, cluster.Errorf(cluster.CodeInvalid, "number allocations: the key is zero")
	case !t.isMonotonic():
		highest := uint32(0)
		for a := range t.all() {
			highest = max(highest, t.slotOf(a.ID))
		}
		t.key, t.epoch, t.next = c.Key, c.Epoch, firstMonotonicSlot
		w.resizeAllocTable(max(minTableSize, uint32(1)<<bits.Len32(highest)) - 1)
	case c.Epoch > t.epoch:
		t.epoch, t.next = c.Epoch, max(t.next+epochSlotGap, firstMonotonicSlot)
	}
	return Result{}, nil
}

func (c *NumberAllocs) encode(e *encoder) {
	e.rawID(c.Key)
	e.uint(c.Epoch)
}

func (c *NumberAllocs) decode(d *decoder) {
	c.At = d.base
	c.Key = d.rawID()
	c.Epoch = d.uint()
}

// Numbered reports whether there is nothing left to do for NumberAllocs in the epoch.
func (sn *Snapshot) Numbered(epoch uint64) bool {
	return sn.allocs.isMonotonic() && sn.allocs.epoch >= epoch
}

func (n *slotNumbering) encode(e *encoder) {
	e.rawID(n.key)
	e.uint(n.epoch)
	e.uint(uint64(n.next))
	e.uint(uint64(n.mask))
}

func (n *slotNumbering) decode(d *decoder) {
	n.key, n.epoch = d.rawID(), d.uint()
	next, mask := d.uint(), d.uint()
	if !n.isMonotonic() || next != uint64(uint32(next)) || next < firstMonotonicSlot || mask >= maxTableSize || mask&(mask+1) != 0 {
		d.fail("next slot is %d in a table of size %d", next, mask+1)
	}
	n.next, n.mask = uint32(next), uint32(mask)
}
