package cow

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestFrozenVectorNeverChanges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var v Vector[int]
		type copied struct {
			vector Vector[int]
			want   map[uint32]int
		}
		now := map[uint32]int{}
		var frozen []copied
		for range rapid.IntRange(1, 60).Draw(t, "changes") {
			// Indexes near the boundaries of leaves and branches.
			i := uint32(rapid.SampledFrom([]int{0, 1, 31, 32, 33, 2047, 2048, 5000}).Draw(t, "place"))
			value := rapid.IntRange(0, 9).Draw(t, "value")
			if value == 0 {
				v.Set(i, nil)
				delete(now, i)
			} else {
				v.Set(i, &value)
				now[i] = value
			}
			if rapid.Bool().Draw(t, "freeze") {
				frozen = append(frozen, copied{v.Freeze(), maps.Clone(now)})
			}
		}
		for _, c := range append(frozen, copied{v, now}) {
			var got []int
			for value := range c.vector.All() {
				got = append(got, *value)
			}
			var want []int
			for _, i := range slices.Sorted(maps.Keys(c.want)) {
				want = append(want, c.want[i])
				if at := c.vector.At(i); at == nil || *at != c.want[i] {
					t.Fatalf("element %d is missing or changed, want %v", i, c.want[i])
				}
			}
			if !slices.Equal(got, want) || c.vector.At(9_000_000) != nil {
				t.Fatalf("got %v, want %v", got, want)
			}
		}
	})
}
