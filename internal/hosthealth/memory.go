// This file decides whether a host's memory is used up.

package hosthealth

// A host is low on memory if what is available is below both the percentage and the size.
const lowMemoryPercent, lowMemoryBytes = 10, 2 << 30

// LowOnMemory judges a host's available bytes, which include reclaimable caches. A total of 0 means
// unknown. An active shortage ends only at one and a half times the thresholds.
func LowOnMemory(available, total uint64, active bool) bool {
	margin := 1.0
	if active {
		margin = 1.5
	}
	return below(available, total, lowMemoryPercent*margin) && float64(available) < lowMemoryBytes*margin
}
