//go:build linux

// This file checks that writing to a replicated volume does not deadlock when memory is short. To free
// a dirty page, the kernel needs DRBD, WireGuard, a loop device and a second file system on two hosts.

package hosts

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/internal/timeutil"
)

var pressureTime = flag.Duration("pressure.time", 0, "how long TestStorageMemoryPressure writes")

const (
	// availableKiB is the guests' MemAvailable under pressure. It includes the page cache, and so the
	// code of all running programs.
	availableKiB   = 32 << 10
	sampleInterval = 10 * time.Second
)

// TestStorageMemoryPressure rewrites a file that is larger than the guests' memory.
func TestStorageMemoryPressure(t *testing.T) {
	if *pressureTime == 0 && !testing.Short() {
		t.Skip("set -pressure.time, for example to 30m")
	}
	newStorageCluster(t, vm.Stock, 2).startWorkload().writeUnderPressure(*pressureTime, 768)
}

// memorySample is the output of `pressure fill`. All but the first and the last are counters.
type memorySample struct {
	availableKiB, scannedPages, allocationStalls, oomKills, replicaKiB, writers int
}

// squeeze takes the guest's spare memory.
func (c *storageCluster) squeeze(g *guest) (s memorySample) {
	c.t.Helper()
	_, err := fmt.Sscan(c.run(g, "pressure fill %d", availableKiB),
		&s.availableKiB, &s.scannedPages, &s.allocationStalls, &s.oomKills, &s.replicaKiB, &s.writers)
	c.check(err)
	return s
}

// writeUnderPressure requires that writes continue, and that the replicas are identical afterwards.
func (w *workload) writeUnderPressure(duration time.Duration, fileMiB int) {
	w.t.Helper()
	w.cli("volume create -name data -capacity %dMiB", fileMiB+64)
	primary, secondary := w.awaitPair()
	r := w.awaitReplication("the mount", func(r *cluster.Replication) bool { return volumestatus.PrimaryStatus(r).MountPath != "" })
	// An emulated agent without memory misses heartbeats, and a failover would end the writes. The agents
	// are not in the data path, so both are paused.
	w.run(secondary, "agent pause")
	w.run(primary, "agent pause")
	// DRBD can miss its pings too, and then suspends writes until an agent acts. A deadlock still shows
	// as a hung task.
	for _, g := range w.guests {
		own, peer := w.replicaEndpoints(g)
		w.run(g, "drbdsetup net-options ipv4:%s ipv4:%s --ping-timeout=300 --ko-count=0", own, peer)
	}
	w.applyPressure(primary, secondary, volumestatus.PrimaryStatus(r).MountPath, duration, fileMiB)
	w.run(primary, "agent resume")
	w.awaitReplication("the primary's node", func(r *cluster.Replication) bool { return !r.On(primary.id).NodeDown })
	w.run(secondary, "agent resume")
	w.awaitPair()
	w.cli("volume compare data")
}

// checkRecoveryFromPressure keeps the agents running, and DRBD's timeouts as shipped. Writes may then
// pause and the volume may fail over, but it must recover by itself with every acknowledged record.
func checkRecoveryFromPressure(w *workload, _, _ *guest) {
	for _, g := range w.guests {
		first := w.squeeze(g)
		w.run(g, "pressure write /var/lib/cluster/volumes/bulk 128") // outside the volume, which may be unmounted
		w.await("direct reclaim on "+g.name, func(context.Context) error {
			if w.squeeze(g).scannedPages == first.scannedPages {
				return errors.New("there is too little pressure")
			}
			return nil
		})
	}
	for range 3 {
		timeutil.Sleep(w.t.Context(), sampleInterval)
		for _, g := range w.guests {
			w.logf("%s: %+v", g.name, w.squeeze(g))
		}
	}
	for _, g := range w.guests {
		w.run(g, "pressure stop")
	}
	w.checkRecovery()
}

// applyPressure adds buffered writes in dir to the recorder's synced ones. It continues after the
// duration until both guests have had to reclaim memory directly.
func (w *workload) applyPressure(primary, secondary *guest, dir string, duration time.Duration, fileMiB int) {
	w.t.Helper()
	samples := map[*guest][]memorySample{}
	for _, g := range w.guests {
		samples[g] = []memorySample{w.squeeze(g)}
	}
	w.run(primary, "pressure write %s/bulk %d", dir, fileMiB)
	// A secondary bypasses its page cache. This file shares a file system with its replica.
	w.run(secondary, "pressure write /var/lib/cluster/volumes/bulk %d", fileMiB)

	start, firstRecord := time.Now(), w.sent.Load()
	lacksReclaim := func(g *guest) bool { return samples[g][len(samples[g])-1].scannedPages == samples[g][0].scannedPages }
	for time.Since(start) < duration || slices.ContainsFunc(w.guests, lacksReclaim) {
		if time.Since(start) > duration+*stepTimeout || !timeutil.Sleep(w.t.Context(), sampleInterval) {
			w.t.Fatal("a guest has not reclaimed memory directly, so there was too little pressure")
		}
		w.awaitWrite(primary)
		for _, g := range w.guests {
			samples[g] = append(samples[g], w.awaitProgress(g, samples[g][len(samples[g])-1]))
		}
	}
	w.logf("wrote for %s, including %d synced records", time.Since(start).Round(time.Second), w.sent.Load()-firstRecord)
	for _, g := range w.guests {
		w.run(g, "pressure stop")
		w.reportPressure(g, samples[g])
	}
	w.checkRecords(primary)
}

// awaitProgress waits until the guest's replica has written another MiB. The kernel's log must not
// report a hung task.
func (w *workload) awaitProgress(g *guest, last memorySample) (next memorySample) {
	w.t.Helper()
	w.await("buffered writes on "+g.name, func(context.Context) error {
		if log := w.run(g, "dmesg"); strings.Contains(log, "blocked for more than") {
			w.t.Fatalf("the kernel of %s reports a hung task:\n%s", g.name, log)
		}
		if next = w.squeeze(g); next.writers == 0 {
			w.t.Fatalf("the writer on %s has exited: %+v", g.name, next)
		}
		if next.replicaKiB < last.replicaKiB+1024 {
			return fmt.Errorf("its replica has written %d KiB", next.replicaKiB-last.replicaKiB)
		}
		return nil
	})
	w.logf("%s: %+v", g.name, next)
	return next
}

func (w *workload) reportPressure(g *guest, samples []memorySample) {
	w.t.Helper()
	first, last := samples[0], samples[len(samples)-1]
	slices.SortFunc(samples, func(a, b memorySample) int { return a.availableKiB - b.availableKiB })
	median := samples[len(samples)/2].availableKiB
	w.logf("%s: %d MiB written to the replica; MemAvailable at least %d MiB, median %d MiB; "+
		"direct reclaim stalled %d allocations and scanned %d pages; %d OOM kills",
		g.name, (last.replicaKiB-first.replicaKiB)>>10, samples[0].availableKiB>>10, median>>10,
		last.allocationStalls-first.allocationStalls, last.scannedPages-first.scannedPages, last.oomKills-first.oomKills)
	if median > 2*availableKiB {
		w.t.Errorf("%s had too much memory available", g.name)
	}
}
