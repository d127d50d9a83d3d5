//go:build linux

// This file tests the failures that the manual lists for replicated volumes.

package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/server/api"
)

// failure injects faults into a healthy pair, and checks the result while they last.
type failure struct {
	name string
	run  func(w *workload, primary, secondary *guest)
}

// failures are grouped by the cluster on which they run, one after another.
var failures = map[string][]failure{
	"hosts": {
		{"primary-loses-power", primaryFails("power-cut")},
		{"primary-is-isolated", primaryFails("isolate")},
		{"primary-is-frozen", primaryFails("freeze")},
		{"replication-link-is-cut", secondaryFails("cut-from-clients")},
		{"secondary-returns", secondaryReturns},
		{"agents-restart", agentsRestart},
		{"secondary-is-rebuilt", secondaryIsRebuilt},
		{"secondary-dies-during-growth", secondaryDiesDuringGrowth},
	},
	"disks": {
		{"primary-disk-fails", primaryFails("disk-error")},
		{"primary-disk-hangs", primaryDiskHangs},
		{"secondary-disk-hangs", secondaryFails("disk-hang")},
		{"secondary-disk-fails", secondaryDiskFails},
		{"file-system-has-errors", fileSystemHasErrors},
		{"primary-disk-is-full", primaryDiskIsFull},
		{"only-current-replica-is-lost", onlyCurrentReplicaIsLost},
	},
	"servers": {
		{"quorum-is-lost", quorumIsLost},
		{"stale-server-is-recovered", staleServerIsRecovered},
		{"all-lose-power", allLosePower},
		{"old-snapshot-is-restored", oldSnapshotIsRestored},
		{"operator-promotes", operatorPromotes},
	},
}

// TestStorageFaults requires after each failure that the volume recovers with all acknowledged writes.
func TestStorageFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("needs root and QEMU")
	}
	t.Parallel()
	for group, list := range failures {
		t.Run(group, func(t *testing.T) {
			t.Parallel()
			w := newStorageCluster(t, vm.System(*guestSystem), 3).startWorkload()
			for _, f := range list {
				volumeSteps{w.storageCluster}.step(f.name, func() {
					primary, secondary := w.awaitPair()
					f.run(w, primary, secondary)
					w.checkRecovery()
				})
			}
		})
	}
}

func primaryFails(fault string) func(*workload, *guest, *guest) {
	return func(w *workload, primary, secondary *guest) { w.continueWithout(fault, primary, secondary) }
}

func secondaryFails(fault string) func(*workload, *guest, *guest) {
	return func(w *workload, primary, secondary *guest) { w.continueWithout(fault, secondary, primary) }
}

// continueWithout injects a fault, and requires that the survivor serves all records alone.
func (w *workload) continueWithout(fault string, victim, survivor *guest) {
	w.t.Helper()
	w.inject(fault, victim)
	w.awaitWrite(survivor)
	w.checkRecords(survivor)
	w.awaitReplication("the exclusion of "+victim.name, func(r *cluster.Replication) bool {
		return r.Primary == survivor.id && !r.Redundant()
	})
	w.awaitProblem(api.ProblemVolumeDegraded)
	w.awaitWrite(survivor) // so the victim lacks an acknowledged record
}

// checkWaits requires that the candidate is offered to the operator, but not promoted.
func (w *workload) checkWaits(candidate *guest, lastRecord int64) api.Problem {
	w.t.Helper()
	p := w.awaitProblem(api.ProblemVolumeUnconfirmed)
	if !strings.Contains(p.Command, "promote -node "+candidate.name) {
		w.t.Fatalf("the problem suggests %q, want the promotion of %s", p.Command, candidate.name)
	}
	w.awaitDRBD(candidate, "role:Secondary")
	w.checkNoWriteSince(lastRecord)
	return p
}

func (w *workload) third(primary, secondary *guest) *guest {
	return w.find(func(g *guest) bool { return g != primary && g != secondary })
}

func (w *workload) awaitDRBD(g *guest, text string) {
	w.t.Helper()
	w.await(text+" on "+g.name, func(ctx context.Context) error {
		state, err := g.Run(ctx, "drbdsetup events2 --now")
		if err == nil && !strings.Contains(state, text) {
			return fmt.Errorf("the state is %s", state)
		}
		return err
	})
}

// uninterrupted requires that the pair stays connected, and the task keeps running, while do runs.
func (w *workload) uninterrupted(primary *guest, do func()) {
	w.t.Helper()
	state := func() string {
		return fmt.Sprint(w.interrupted.Load(), " client and ", w.run(primary, "dmesg | grep -c 'Connection closed' || :"), " DRBD connections")
	}
	before := state()
	do()
	w.awaitWrite(primary)
	if after := state(); after != before {
		w.t.Fatalf("%s have ended, want %s", after, before)
	}
}

// secondaryReturns requires that only the changes are sent.
func secondaryReturns(w *workload, primary, secondary *guest) {
	w.continueWithout("power-cut", secondary, primary)
	w.heal()
	w.awaitPair()
	match := regexp.MustCompile(` nr:(\d+)`).FindStringSubmatch(w.run(secondary, "cat /proc/drbd"))
	if kib, _ := strconv.Atoi(match[1]); kib == 0 || kib > 32<<10 {
		w.t.Errorf("%s has received %d KiB, want less than half of the volume", secondary.name, kib)
	}
}

func agentsRestart(w *workload, primary, secondary *guest) {
	w.uninterrupted(primary, func() {
		for _, g := range []*guest{primary, secondary} {
			for _, command := range []string{"kill", "reload"} {
				old := w.run(g, "agent pid")
				w.run(g, "agent %s", command)
				w.awaitWrite(primary)
				w.await("a new agent on "+g.name, func(ctx context.Context) error {
					_, err := g.Run(ctx, "[ $(agent pid) != "+old+" ]; cluster node status -self")
					return err
				})
			}
			w.run(g, "agent pause")
			w.awaitReplication(g.name+" to be down", func(r *cluster.Replication) bool { return r.On(g.id).NodeDown })
			w.awaitWrite(primary)
			w.run(g, "agent resume")
			w.awaitPair()
		}
	})
}

// secondaryIsRebuilt also fails over to the new replica.
func secondaryIsRebuilt(w *workload, primary, secondary *guest) {
	third := w.third(primary, secondary)
	w.cli("volume create -name data -replicas 2 -rebuild-after 5s")
	w.inject("power-cut", secondary)
	w.awaitReplication("a replica on "+third.name, func(r *cluster.Replication) bool { return r.On(third.id).CanTakeOver() })
	w.cli("volume create -name data -replicas 2 -rebuild-after 10m")
	w.heal()
	w.await("the deletion of the old replica", func(ctx context.Context) error {
		_, err := secondary.Run(ctx, `[ -z "$(ls /var/lib/cluster/volumes/replicas)" ]`)
		return err
	})
	w.awaitPair()
	w.continueWithout("power-cut", primary, third)
}

// secondaryDiesDuringGrowth holds the primary's commands back, so that its turn to grow comes before DRBD
// has noticed the loss.
func secondaryDiesDuringGrowth(w *workload, primary, secondary *guest) {
	const capacity = 96 << 20
	w.run(primary, `exec 3<$(echo /run/cluster-drbd/cluster-*.lock); flock 3; sleep 1h </dev/null &>/dev/null & echo $! >/run/holder.pid`)
	w.cli("volume create -detach -name data -capacity %d", capacity)
	w.awaitReplication("the growth of the secondary", func(r *cluster.Replication) bool { return r.On(secondary.id).Status.CapacityBytes == capacity })
	w.inject("power-cut", secondary)
	w.run(primary, "until grep -q 'ap:[1-9]' /proc/drbd; do :; done; kill $(</run/holder.pid)")
	w.awaitWrite(primary)
	w.heal()
	w.awaitReplication("the growth", func(r *cluster.Replication) bool { return r.On(primary.id).Status.CapacityBytes == capacity })
}

// primaryDiskHangs lets the disk complete its requests after a fence has begun. The kernel panics if
// DRBD has aborted them.
func primaryDiskHangs(w *workload, primary, secondary *guest) {
	w.continueWithout("disk-hang", primary, secondary)
	w.awaitReplication("an attempt to fence "+primary.name, func(r *cluster.Replication) bool {
		s := r.On(primary.id).Status
		return strings.HasPrefix(s.Fault, "fence:") || s.Disk != cluster.DiskUpToDate
	})
}

// secondaryDiskFails brings the disk back, with its old data, after the primary is gone.
func secondaryDiskFails(w *workload, primary, secondary *guest) {
	w.continueWithout("disk-error", secondary, primary)
	w.inject("power-cut", primary)
	last := w.sent.Load()
	w.check(secondary.PowerCut())
	secondary.guestFaults = guestFaults{}
	w.boot(secondary)
	w.checkWaits(secondary, last)
}

// fileSystemHasErrors exempts one record: ext4 can acknowledge, and lose, the write that is in
// progress when it aborts its journal. That is the last one that the primary acknowledges.
func fileSystemHasErrors(w *workload, primary, secondary *guest) {
	before := w.sent.Load()
	w.run(primary, "cd /sys/fs/ext4/drbd*; echo test >trigger_fs_error")
	w.awaitFault(primary, "file system has errors")
	w.awaitProblem(api.ProblemVolumeDegraded)
	w.cli("volume move data -to %s", secondary.name)
	w.awaitWrite(secondary)
	for number := w.sent.Load(); number >= before; number-- {
		if w.acknowledged.CompareAndDelete(number, primary) {
			break
		}
	}
	if count := w.run(secondary, "cat /sys/fs/ext4/drbd*/errors_count"); count != "0" {
		w.t.Fatalf("the file system has %s errors after the move", count)
	}
}

// primaryDiskIsFull requires that a rebuild waits, because the primary could not record it.
func primaryDiskIsFull(w *workload, primary, secondary *guest) {
	const filler = "/var/lib/cluster/volumes/filler"
	w.uninterrupted(primary, func() {
		w.run(primary, "fallocate -l 1T %s || :; cat /dev/zero >%[1]s.rest || :", filler)
		w.cli("volume rebuild -detach -node %s data", secondary.name)
		w.awaitFault(primary, "free up space")
	})
	w.run(primary, "rm %s*", filler)
	w.awaitReplication("the rebuild", func(r *cluster.Replication) bool { return r.Replacement == nil })
}

func (w *workload) awaitFault(g *guest, text string) {
	w.t.Helper()
	w.awaitReplication("the fault "+text, func(r *cluster.Replication) bool { return strings.Contains(r.On(g.id).Status.Fault, text) })
}

// onlyCurrentReplicaIsLost loses the primary twice during a resynchronization. It returns the first
// time, and a backup replaces it the second time.
func onlyCurrentReplicaIsLost(w *workload, primary, secondary *guest) {
	w.loseSource(primary, secondary)
	w.heal()
	w.setResyncRate(secondary, "100M")
	primary, secondary = w.awaitPair()
	w.checkRecords(primary)

	backedUp, backup := w.sent.Load()-1, "backup.tar"
	w.cli("volume backup data %s", backup)
	w.loseSource(primary, secondary)
	for number := backedUp; number <= w.sent.Load(); number++ {
		w.acknowledged.Delete(number)
	}
	steps, last := volumeSteps{w.storageCluster}, w.sent.Load()
	lost := steps.awaitVolume("data", "listed", func(*cluster.Volume) bool { return true })
	w.cli("volume restore -lost -yes data %s", backup)
	w.await("a write after the restore", func(context.Context) error {
		if w.writerSince(last) == nil {
			return fmt.Errorf("no record after %d was acknowledged", last)
		}
		return nil
	})
	w.checkRecords(w.writerSince(last))
	w.heal()
	for _, g := range []*guest{primary, secondary} {
		w.await("the deletion of the old copy on "+g.name, func(context.Context) error {
			_, err := w.tryCLI("volume delete -node %s %s", g.name, lost.ID)
			return err
		})
	}
	w.await("the conversion of the restored volume", func(context.Context) error { // the nodes must report the deletions
		_, err := w.tryCLI("volume create -name data -replicas 2 -capacity 64MiB")
		return err
	})
}

// loseSource cuts the primary's power while the secondary catches up.
func (w *workload) loseSource(primary, secondary *guest) {
	w.t.Helper()
	w.setResyncRate(secondary, "250k")
	w.continueWithout("cut-from-clients", secondary, primary)
	w.run(primary, "cd /run/cluster-drbd/mounts/*; dd if=/dev/urandom of=filler bs=1M count=24 conv=fsync; rm filler")
	w.heal()
	w.awaitDRBD(secondary, "SyncTarget")
	w.inject("power-cut", primary)
	last := w.sent.Load()
	w.awaitProblem(api.ProblemVolumeUnavailable)
	volumeSteps{w.storageCluster}.refused("complete file system", "volume promote -yes -node %s data", secondary.name)
	w.checkNoWriteSince(last)
}

func (w *workload) setResyncRate(g *guest, rate string) {
	w.t.Helper()
	w.run(g, `cd /sys/block; disk=$(echo drbd*); drbdsetup disk-options "${disk#drbd}" --c-max-rate=%s --resync-rate=%[1]s`, rate)
}

// quorumIsLost requires that the primary writes exactly while it is connected to its peer.
func quorumIsLost(w *workload, primary, secondary *guest) {
	w.uninterrupted(primary, func() {
		w.check(w.servers.Named("s2").PowerOff())
		w.check(w.servers.Named("s3").PowerOff())
		w.await("the loss of the leader", func(ctx context.Context) error {
			if _, err := w.servers.Leader(ctx); err == nil {
				return fmt.Errorf("s1 is the leader")
			}
			return nil
		})
	})
	w.inject("cut-from-clients", secondary)
	last := w.sent.Load()
	w.awaitDRBD(primary, "suspended:fencing")
	w.awaitDRBD(secondary, "connection:Connecting")
	w.checkNoWriteSince(last)
	w.servers.LAN.Heal()
	w.awaitWrite(primary)
}

// oldSnapshotIsRestored restores a snapshot on the running servers, and then on new ones. By then, its
// primary has been deposed without knowing it.
func oldSnapshotIsRestored(w *workload, primary, secondary *guest) {
	const snapshot = "-passphrase-file passphrase snapshot"
	w.check(os.WriteFile(filepath.Join(w.dir, "passphrase"), []byte("correct horse"), 0o600))
	w.cli("operator snapshot save %s", snapshot)
	w.uninterrupted(primary, func() {
		w.cli("operator snapshot restore -yes %s", snapshot)
		w.awaitPair()
	})

	w.continueWithout("isolate", primary, secondary)
	w.inject("power-cut", secondary)
	last := w.sent.Load()
	for _, s := range w.servers.Nodes() {
		w.check(errors.Join(s.PowerOff(), os.RemoveAll(s.Data())))
	}
	w.check(w.server().Start(fleet.Server, "-bootstrap"))
	w.check(w.server().Ready(w.context()))
	w.cli("operator snapshot restore -yes %s", snapshot)
	token, err := w.server().Token(w.context(), fleet.Server)
	w.check(err)
	for _, s := range w.servers.Nodes()[1:] {
		w.check(s.Join(fleet.Server, token))
	}
	w.servers.LAN.Heal()
	w.checkWaits(primary, last)
}

// staleServerIsRecovered continues from a server that has missed the secondary's exclusion.
func staleServerIsRecovered(w *workload, primary, secondary *guest) {
	stale := w.servers.Named("s3")
	w.check(stale.PowerOff())
	w.continueWithout("isolate", secondary, primary)
	w.inject("power-cut", primary)
	last := w.sent.Load()
	w.check(w.servers.Named("s1").PowerOff())
	w.check(w.servers.Named("s2").PowerOff())
	w.servers.LAN.Heal()
	w.check(stale.Start(""))
	w.await("the recovery", func(ctx context.Context) error {
		_, err := stale.CLI(ctx, "recover", "-yes")
		return err
	})
	w.checkWaits(secondary, last)
}

// loseAllPower brings back the servers and one guest, which must wait for its peer.
func (w *workload) loseAllPower(returning *guest) api.Problem {
	w.t.Helper()
	for _, s := range w.servers.Nodes() {
		w.check(s.PowerOff())
	}
	w.onEach(w.guests, (*guest).PowerCut)
	last := w.sent.Load()
	w.startServers()
	w.boot(returning)
	return w.checkWaits(returning, last)
}

func allLosePower(w *workload, _, secondary *guest) { w.loseAllPower(secondary) }

// operatorPromotes runs the command that the problem prints. The former primary then returns.
func operatorPromotes(w *workload, primary, secondary *guest) {
	p := w.loseAllPower(secondary)
	w.boot(w.third(primary, secondary))
	w.cli("%s", strings.Replace(p.Command, "cluster volume promote", "volume promote -yes", 1))
	w.awaitWrite(secondary)
	w.checkRecords(secondary)
}
