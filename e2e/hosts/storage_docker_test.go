//go:build linux

package hosts

import (
	"testing"

	"github.com/cluster/cluster/e2e/internal/vm"
)

// TestStorageDockerEngine repeats the operations in which a replica must stop the tasks that use it.
// Containers of Docker Engine are not the agent's children.
func TestStorageDockerEngine(t *testing.T) {
	t.Parallel()
	c := bootGuests(t, vm.UserMode, 2, "dockerd", "containerd", "containerd-shim-runc-v2", "runc")
	c.startAgents()
	w := c.startWorkload()
	for _, f := range []failure{
		{"switch-over", func(w *workload, _, secondary *guest) {
			w.cli("volume move data -to %s", secondary.name)
			w.awaitWrite(secondary)
		}},
		{"primary-is-isolated", primaryFails("isolate")},
		{"primary-loses-power", primaryFails("power-cut")},
	} {
		volumeSteps{c}.step(f.name, func() {
			primary, secondary := w.awaitPair()
			w.run(primary, "grep docker /proc/$(pidof recorder)/cgroup")
			f.run(w, primary, secondary)
			w.checkRecovery()
		})
	}
}
