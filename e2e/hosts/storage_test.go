//go:build linux

package hosts

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
)

// TestStorageFaults requires that writes continue on the other replica while a fault lasts, and that
// the affected host then catches up without a reboot.
func TestStorageFaults(t *testing.T) {
	w := newStorageCluster(t, vm.System(*guestSystem), 3).startWorkload()
	for _, test := range []struct {
		fault     string
		secondary bool
	}{
		{fault: "isolate"},
		{fault: "disk-hang"}, // the kernel panics if DRBD has aborted a request that then completes
		{fault: "disk-hang", secondary: true},
	} {
		name := test.fault + "-primary"
		if test.secondary {
			name = test.fault + "-secondary"
		}
		passed := t.Run(name, func(subtest *testing.T) {
			w.t = subtest
			defer func() { w.t = t }()
			victim, survivor := w.awaitPair()
			if test.secondary {
				victim, survivor = survivor, victim
			}
			w.inject(test.fault, victim)
			w.awaitWrite(survivor)
			w.checkRecords(survivor)
			w.awaitReplication("the exclusion of "+victim.name, func(r *cluster.Replication) bool { return !r.Redundant() })
			if victim.disksHung && !test.secondary {
				w.awaitReplication("an attempt to fence "+victim.name, func(r *cluster.Replication) bool {
					s := r.On(victim.id).Status
					return strings.HasPrefix(s.Fault, "fence:") || s.Disk != cluster.DiskUpToDate
				})
			}
			w.heal()
			primary, _ := w.awaitPair()
			w.checkRecords(primary)
			w.cli("volume compare data")
			if log := w.run(victim, "dmesg"); strings.Contains(log, "aborted local request") || strings.Contains(log, "BUG") {
				subtest.Errorf("the kernel of %s has logged an error:\n%s", victim.name, log)
			}
		})
		if !passed {
			return
		}
	}
}
