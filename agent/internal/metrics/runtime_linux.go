// This file has the metrics of the Go runtime.

package metrics

import (
	"runtime"

	"github.com/cluster/cluster/cluster/figure"
)

// Runtime returns the memory, goroutine and garbage collection metrics of this process.
func Runtime(host string) (all []figure.Sample) {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	add := func(name, help string, value uint64) {
		all = append(all, figure.Sample{Name: "nomad_runtime_" + name, Help: help, Value: float64(value), Labels: hostLabel(host)})
	}
	add("num_goroutines", "Goroutines in this process.", uint64(runtime.NumGoroutine()))
	add("alloc_bytes", "Heap memory in use, in bytes.", m.Alloc)
	add("sys_bytes", "Memory obtained from the operating system, in bytes.", m.Sys)
	add("heap_objects", "Objects on the heap.", m.HeapObjects)
	add("malloc_count", "Heap objects allocated since the start.", m.Mallocs)
	add("free_count", "Heap objects freed since the start.", m.Frees)
	add("total_gc_runs", "Garbage collections since the start.", uint64(m.NumGC))
	add("total_gc_pause_ns", "Time paused for garbage collection since the start, in nanoseconds.", m.PauseTotalNs)
	return all
}
