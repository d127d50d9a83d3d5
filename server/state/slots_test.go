package state

import "testing"

func TestSlotSetReturnsLowestFree(t *testing.T) {
	var s slotSet
	for i := range uint32(200) {
		if s.lowestFree() != i {
			t.Fatalf("next is %d, want %d", s.lowestFree(), i)
		}
		s.take(i)
	}
	for _, free := range []uint32{150, 64, 63, 0} {
		s.free(free)
		if s.lowestFree() != free {
			t.Fatalf("next is %d, want %d", s.lowestFree(), free)
		}
	}
	for _, next := range []uint32{0, 63, 64, 150, 200} {
		if s.lowestFree() != next {
			t.Fatalf("next is %d, want %d", s.lowestFree(), next)
		}
		s.take(next)
	}
	if s.n != 201 {
		t.Fatalf("got %d in use, want 201", s.n)
	}
}
