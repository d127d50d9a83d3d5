package scheduler

import "testing"

func TestSearchForDynamicPortStartsBelowNodePorts(t *testing.T) {
	for _, c := range []struct{ first, last, wantHighest int }{{minDynamicPort, maxDynamicPort, 29999}, {29000, 31000, 31000}} {
		lowest, highest := c.last, c.first
		for hash := range uint32(30000) {
			start := searchStart(hash, c.first, c.last)
			lowest, highest = min(lowest, start), max(highest, start)
		}
		if lowest != c.first || highest != c.wantHighest {
			t.Errorf("searches in %d-%d start in %d-%d, want up to %d", c.first, c.last, lowest, highest, c.wantHighest)
		}
	}
}
