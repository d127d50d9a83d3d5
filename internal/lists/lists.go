// Package lists builds and orders slices in the ways that package slices lacks.
package lists

import (
	"fmt"
	"maps"
	"slices"
)

// AppendUnique appends each item that is not yet in the list. It is meant for short lists.
func AppendUnique[S ~[]T, T comparable](list S, items ...T) S {
	for _, item := range items {
		if !slices.Contains(list, item) {
			list = append(list, item)
		}
	}
	return list
}

// Count returns the number of elements that match.
func Count[T any](list []T, matches func(T) bool) int {
	n := 0
	for _, item := range list {
		if matches(item) {
			n++
		}
	}
	return n
}

// Filter returns a new list of the elements that match, or nil if there are none.
func Filter[T any](list []T, matches func(T) bool) []T {
	var kept []T
	for _, item := range list {
		if matches(item) {
			kept = append(kept, item)
		}
	}
	return kept
}

// Strings returns the String of each element. The result is never nil.
func Strings[T fmt.Stringer](list []T) []string {
	texts := make([]string, len(list))
	for i, item := range list {
		texts[i] = item.String()
	}
	return texts
}

// KeyValues returns the entries as "key=value" strings, sorted by key, or nil if there are none.
func KeyValues(entries map[string]string) []string {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		pairs = append(pairs, key+"="+entries[key])
	}
	return pairs
}

// CompareBool is a comparison for sorting that puts false before true.
func CompareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}
