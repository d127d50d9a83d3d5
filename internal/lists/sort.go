// This file sorts with one copy of the algorithm. The compiler adds about 20 KiB to the binary for each
// element type that slices.SortFunc is used with. That is up to twice as fast, so hot paths keep it.

package lists

import (
	"iter"
	"slices"
	"sort"
)

// Sort is slices.SortFunc, with less code.
func Sort[T any](list []T, compare func(a, b T) int) {
	sort.Slice(list, func(i, j int) bool { return compare(list[i], list[j]) < 0 })
}

// SortStable is slices.SortStableFunc, with less code.
func SortStable[T any](list []T, compare func(a, b T) int) {
	sort.SliceStable(list, func(i, j int) bool { return compare(list[i], list[j]) < 0 })
}

// Sorted is slices.SortedFunc, with less code.
func Sorted[T any](items iter.Seq[T], compare func(a, b T) int) []T {
	list := slices.Collect(items)
	Sort(list, compare)
	return list
}

// SortedStable is slices.SortedStableFunc, with less code.
func SortedStable[T any](items iter.Seq[T], compare func(a, b T) int) []T {
	list := slices.Collect(items)
	SortStable(list, compare)
	return list
}
