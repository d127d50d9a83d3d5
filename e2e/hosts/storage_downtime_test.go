//go:build linux

package hosts

import (
	"flag"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/internal/vm"
)

var downtimeRounds = flag.Int("downtime.rounds", 0, "how often TestStorageDowntime measures each operation")

// TestStorageDowntime is a benchmark. It measures the time from the start of an operation to the first
// write that the other node acknowledges, which includes the task's stop and start. Run it as root:
//
//	go test -v -timeout 0 ./e2e/hosts -run TestStorageDowntime -downtime.rounds 7
func TestStorageDowntime(t *testing.T) {
	if *downtimeRounds == 0 && !testing.Short() {
		t.Skip("set -downtime.rounds, for example to 7")
	}
	w := newStorageCluster(t, vm.System(*guestSystem), 2).startWorkload()
	for _, operation := range []failure{
		{"switchover", func(w *workload, _, secondary *guest) { w.cli("volume move -detach data -to %s", secondary.name) }},
		{"power loss", func(w *workload, primary, _ *guest) { w.inject("power-cut", primary) }},
	} {
		var seconds []float64
		for range *downtimeRounds {
			primary, secondary := w.awaitPair()
			start := time.Now()
			operation.run(w, primary, secondary)
			w.awaitWrite(secondary)
			seconds = append(seconds, time.Since(start).Seconds())
			w.checkRecords(secondary)
			w.heal()
		}
		t.Logf("%s: median (quartiles) %s s, of %.1f", operation.name, quartiles("%.1f", seconds), seconds)
	}
}
