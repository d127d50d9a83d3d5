package startupgc

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
)

func gcPercent() uint64 {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// collect runs collections until one has ended the postponement, which happens in another goroutine.
func collect() {
	for gcPercent() == startupPercent {
		runtime.GC()
	}
}

func TestPercentageIsRestoredAfterACollection(t *testing.T) {
	collect()
	defer debug.SetGCPercent(debug.SetGCPercent(150))
	if postpone(); gcPercent() != startupPercent {
		t.Fatalf("percentage = %d, want %d", gcPercent(), startupPercent)
	}
	if collect(); gcPercent() != 150 {
		t.Errorf("percentage = %d, want 150", gcPercent())
	}
}

func TestOwnPercentageIsKept(t *testing.T) {
	collect()
	defer debug.SetGCPercent(debug.SetGCPercent(20))
	if restore(100); gcPercent() != 20 {
		t.Errorf("percentage = %d, want 20", gcPercent())
	}
}
