// This file tracks the occupied positions of the allocation table.

package state

import "math/bits"

// slotSet is the set of occupied positions in an allocTable. The next free position depends only on
// the set and not on its history, so a restored store behaves like the one that was saved. The zero
// value is empty.
type slotSet struct {
	words []uint64 // bit i is set if position i is taken
	low   int      // all words below are full
	n     int
}

// lowestFree returns the lowest free position without taking it.
func (s *slotSet) lowestFree() uint32 {
	for s.low < len(s.words) && s.words[s.low] == ^uint64(0) {
		s.low++
	}
	if s.low == len(s.words) {
		return uint32(s.low) << 6
	}
	return uint32(s.low)<<6 | uint32(bits.TrailingZeros64(^s.words[s.low]))
}

// has reports whether a position is taken.
func (s *slotSet) has(pos uint32) bool {
	return int(pos>>6) < len(s.words) && s.words[pos>>6]>>(pos&63)&1 == 1
}

// take marks a free position as taken.
func (s *slotSet) take(pos uint32) {
	for int(pos>>6) >= len(s.words) {
		s.words = append(s.words, 0)
	}
	s.words[pos>>6] |= 1 << (pos & 63)
	s.n++
}

// free marks a taken position as free.
func (s *slotSet) free(pos uint32) {
	s.words[pos>>6] &^= 1 << (pos & 63)
	s.low = min(s.low, int(pos>>6))
	s.n--
}
