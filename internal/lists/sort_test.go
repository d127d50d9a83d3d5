package lists

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestSortsGiveTheOrderOfPackageSlices(t *testing.T) {
	byKey := func(a, b [2]int) int { return a[0] - b[0] }
	random := rand.New(rand.NewPCG(1, 1))
	for _, n := range []int{0, 1, 12, 13, 1000} {
		var list [][2]int
		for i := range n {
			list = append(list, [2]int{random.IntN(7), i})
		}
		if got := Sorted(slices.Values(list), byKey); len(got) != n || !slices.IsSortedFunc(got, byKey) {
			t.Errorf("Sorted of %d elements: %v", n, got)
		}
		if got, want := SortedStable(slices.Values(list), byKey), slices.SortedStableFunc(slices.Values(list), byKey); !slices.Equal(got, want) {
			t.Errorf("SortedStable of %d elements: %v, want %v", n, got, want)
		}
	}
}
