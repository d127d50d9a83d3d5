// Package logmerge merges the logs of many tasks in time order, for the CLI and the web UI.
// [Splitter] finds the lines of one stream, [Sorted] merges existing output exactly, and [Merger]
// orders live output within a short window.
package logmerge

import (
	"cmp"
	"iter"
	"slices"
	"strings"
)

// Label names the source of a line, as in "web[0] server". The task is left out if the allocation
// has only one.
func Label(jobID, allocName, task string, taskCount int) string {
	label := strings.TrimPrefix(allocName, jobID+".")
	if taskCount > 1 {
		label += " " + task
	}
	return label
}

// Sorted merges streams by the time that at returns, reading one item ahead in each. A stream's
// items keep their order even if its clock jumps back. On a tie, the earlier stream goes first.
func Sorted[T any](streams []iter.Seq[T], at func(T) int64) iter.Seq[T] {
	type cursor struct {
		next func() (T, bool)
		head T
	}
	return func(yield func(T) bool) {
		var open []*cursor
		for _, stream := range streams {
			next, stop := iter.Pull(stream)
			defer stop()
			if head, ok := next(); ok {
				open = append(open, &cursor{next, head})
			}
		}
		for len(open) > 0 {
			first := slices.MinFunc(open, func(a, b *cursor) int { return cmp.Compare(at(a.head), at(b.head)) })
			if !yield(first.head) {
				return
			}
			var ok bool
			if first.head, ok = first.next(); !ok {
				open = slices.DeleteFunc(open, func(c *cursor) bool { return c == first })
			}
		}
	}
}
