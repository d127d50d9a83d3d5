//go:build linux

// This file tests shared volumes through power cuts, partitions and outages of their NAS.

package hosts

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// sharedFaults has two clients, and services that move between them.
type sharedFaults struct {
	sharedCluster
	plain, guarded *guest    // only the second has a watchdog
	fenced, smb    *workload // with the default failover, on NFS and on SMB
}

// TestSharedVolumeFaults runs independent steps. Each begins by checking that no write was lost.
func TestSharedVolumeFaults(t *testing.T) {
	t.Parallel()
	c := newSharedCluster(t, "", "client {\nwatchdog {\nenabled = true\ntimeout = \"10s\"\n}\n}")
	s := &sharedFaults{sharedCluster: c, plain: c.guests[0], guarded: c.guests[1]}
	s.pushRecorder()
	s.cli("node eligibility -disable %s", s.guarded.name)
	s.fenced = s.startRecorder("fenced", "-class nfs", 7001, "")
	s.smb = s.startRecorder("smb", "-class smb", 7002, "")

	s.step("power-cut", s.powerCut)
	s.step("partition", s.partition)
	s.step("watchdog-power-cut", s.watchdogPowerCut)
	s.step("watchdog-loses-servers", s.watchdogLosesServers)
	s.step("watchdog-partition", s.watchdogPartition)
	s.step("nas-outage", s.nasOutage)
	s.step("nas-without-disk", s.nasWithoutDisk)
	s.step("unmounted", func() {
		s.stopJobs("fenced", "smb")
		s.awaitUnmounted()
	})
}

func (s *sharedFaults) stopJobs(names ...string) {
	for _, name := range names {
		s.cli("job stop -detach %s", name)
	}
}

func (s *sharedFaults) other(g *guest) *guest {
	return s.find(func(other *guest) bool { return other != g })
}

// gatherOn ends all faults. It then drains the other client, which stays ineligible until a fault.
func (s *sharedFaults) gatherOn(g *guest) {
	s.t.Helper()
	s.heal()
	s.awaitNodes()
	s.cli("node eligibility -enable %s", g.name)
	s.cli("node drain -enable -force -yes %s", s.other(g).name)
	s.awaitRecords(g, s.fenced, s.smb)
}

// failOverFrom injects a fault, after making the other client eligible.
func (s *sharedFaults) failOverFrom(fault string, g *guest) {
	s.t.Helper()
	s.cli("node eligibility -enable %s", s.other(g).name)
	s.inject(fault, g)
}

func (s *sharedFaults) awaitReader(g *guest) {
	s.t.Helper()
	s.awaitAlloc("reader", "running on "+g.name, func(a api.AllocListStub) bool {
		return a.NodeID == g.id && a.ClientStatus == cluster.ClientRunning
	})
}

func (s *sharedFaults) problems(ctx context.Context) ([]api.Problem, error) {
	list, err := s.server().API().Problems(ctx, api.Query{})
	if err != nil {
		return nil, err
	}
	return list.Problems, nil
}

// awaitBlocked waits for the problem that a claim keeps the volume from failing over.
func (s *sharedFaults) awaitBlocked(volume string) (found api.Problem) {
	s.t.Helper()
	s.await("the claim on "+volume+" to be a problem", func(ctx context.Context) error {
		all, err := s.problems(ctx)
		for _, found = range all {
			if found.Code == api.ProblemVolumeClaimed && strings.HasSuffix(found.Command, " "+volume) {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("the problems are %+v", all))
	})
	return found
}

// checkNotStarted requires that the guest has no process of the recorders.
func (s *sharedFaults) checkNotStarted(g *guest, recorders ...*workload) {
	s.t.Helper()
	for _, w := range recorders {
		s.run(g, "! pgrep -f '^/recorder :%d'", w.port)
	}
}

// powerCut fails services over as their access modes allow.
func (s *sharedFaults) powerCut() {
	victim, survivor := s.plain, s.guarded
	s.gatherOn(victim)
	lease := s.startRecorder("lease", "-class nfs -failover lease", 7003, "")
	multi := s.startRecorder("multi", "-class nfs", 7004, `access_mode = "multi-node-multi-writer"`)
	s.submit(sharedJob{name: "reader", image: "shell:1", args: []string{"ls /data/fenced; exec sleep 1d"}, volumes: []string{"fenced"}, request: "read_only = true"})
	defer s.stopJobs("lease", "multi", "reader")
	s.awaitRecords(victim, lease, multi)
	s.awaitReader(victim)
	s.failOverFrom("power-cut", victim)
	s.awaitReader(survivor)
	s.logf("the reader runs, %.1f s after the fault", time.Since(s.faultAt).Seconds())
	s.awaitRecords(survivor, multi, lease)
	problem := s.awaitBlocked("fenced")
	s.awaitBlocked("smb")
	s.checkNotStarted(survivor, s.fenced, s.smb)

	s.logf("%s", problem.Command)
	s.cli("%s", strings.Replace(problem.Command, "cluster volume release", "volume release -yes", 1))
	s.awaitRecords(survivor, s.fenced)
	s.checkNotStarted(survivor, s.smb)

	s.cli("node eligibility -disable %s", victim.name)
	s.heal() // the reboot releases the other claim
	s.awaitRecords(survivor, s.smb)
}

// setState sends the recorder a line that overwrites its state file.
func (s *sharedFaults) setState(w *workload, g *guest, line string) {
	s.t.Helper()
	s.check(w.withRecorder(s.context(), g, func(conn net.Conn) error {
		fmt.Fprintln(conn, line)
		_, err := bufio.NewReader(conn).ReadString('\n')
		return err
	}))
}

// isolateWithCachedWrites leaves "stale" in the guest's page cache for the recorders' state files.
func (s *sharedFaults) isolateWithCachedWrites(g *guest, recorders ...*workload) {
	s.t.Helper()
	for _, w := range recorders {
		s.setState(w, g, "!first")
	}
	s.cli("node eligibility -enable %s", s.other(g).name)
	s.logf("isolate %s", g.name)
	s.faultAt = time.Now()
	s.cut(g.Link, s.nas.Link)
	for _, w := range recorders {
		s.setState(w, g, "=stale")
	}
	g.Link.CutOff()
}

// reconnectToNAS ends only that part of a partition, so the agent cannot drop its cached writes first.
func (s *sharedFaults) reconnectToNAS(g *guest) {
	s.servers.LAN.Heal()
	faults["cut-from-servers"](s.storageCluster, g)
	s.cut(g.Link, s.other(g).Link)
}

func (s *sharedFaults) checkState(volume, want string) {
	s.t.Helper()
	if got := s.run(s.nas, "cat %s/state", s.pathOnNAS(volume)); got != want {
		s.t.Fatalf("the state of volume %s is %q, want %q", volume, got, want)
	}
}

// partition shows that a late write overwrites newer data with failover lease, and not by default.
func (s *sharedFaults) partition() {
	victim, survivor := s.plain, s.guarded
	s.gatherOn(victim)
	lease := s.startRecorder("late", "-class nfs -failover lease", 7005, "")
	defer s.stopJobs("late")
	lease.awaitWrite(victim)
	s.isolateWithCachedWrites(victim, s.fenced, lease)
	lease.awaitWrite(survivor)
	s.setState(lease, survivor, "!newer")
	s.checkState("late", "newer")
	s.awaitBlocked("fenced")
	s.checkNotStarted(survivor, s.fenced, s.smb)
	s.checkState("fenced", "first")

	s.reconnectToNAS(victim)
	s.awaitScript(s.nas, "grep stale %s/state", s.pathOnNAS("late"))
	s.logf("with failover lease, the late write has overwritten newer data")
	s.checkNotStarted(survivor, s.fenced, s.smb)

	s.gatherOn(survivor)
	s.checkState("fenced", "stale")
	s.setState(s.fenced, survivor, "!newer")
	s.run(victim, "sync")
	s.checkState("fenced", "newer")
}

func (s *sharedFaults) watchdogPowerCut() {
	s.gatherOn(s.guarded)
	s.failOverFrom("power-cut", s.guarded)
	s.awaitRecords(s.plain, s.fenced, s.smb)
}

// resets returns how often the watchdog has reset the guest.
func (s *sharedFaults) resets() int {
	console, err := os.ReadFile(filepath.Join(s.dir, s.guarded.name+".console"))
	s.check(err)
	return strings.Count(string(console), "softdog: Initiating system reboot")
}

// watchdogLosesServers requires that a node which can flush is not reset.
func (s *sharedFaults) watchdogLosesServers() {
	s.gatherOn(s.guarded)
	resets := s.resets()
	s.setState(s.fenced, s.guarded, "!first")
	s.failOverFrom("cut-from-servers", s.guarded)
	s.cut(s.guarded.Link, s.plain.Link)
	s.setState(s.fenced, s.guarded, "=saved")
	s.awaitRecords(s.plain, s.fenced, s.smb)
	s.checkState("fenced", "saved")
	if s.resets() != resets {
		s.t.Fatal("the watchdog has reset a node that could flush its writes")
	}
	s.checkNotStarted(s.guarded, s.fenced, s.smb)
}

// watchdogPartition requires that a node which cannot flush is reset before another one writes.
func (s *sharedFaults) watchdogPartition() {
	s.gatherOn(s.guarded)
	resets := s.resets()
	s.isolateWithCachedWrites(s.guarded, s.fenced)
	var claimed bool
	s.await("the reset", func(context.Context) error {
		v := s.awaitVolume("fenced", "listed", func(*cluster.Volume) bool { return true })
		if s.resets() == resets {
			claimed = v.Sharing.ClaimOf(s.guarded.id).Mode.Writes()
			return errors.New("the guest has not logged one")
		}
		return nil
	})
	if s.logf("the reset came %.1f s after the fault", time.Since(s.faultAt).Seconds()); !claimed {
		s.t.Fatal("the claim has expired before the reset")
	}
	s.check(s.guarded.PowerCut()) // User-mode Linux reboots without its network
	s.awaitRecords(s.plain, s.fenced)
	s.setState(s.fenced, s.plain, "!newer")
	s.heal()
	s.awaitNodes()
	s.run(s.guarded, "sync")
	s.checkState("fenced", "newer")
}

// nasOutageTime is longer than the lease and the watchdog's timeout together.
const nasOutageTime = time.Minute

// nasOutage cuts the power of the NAS, while the services run on the node with the watchdog.
func (s *sharedFaults) nasOutage() {
	busy, idle := s.guarded, s.plain
	s.cli("volume create -class nfs -name extra")
	s.gatherOn(busy)
	s.cli("node eligibility -enable %s", idle.name)
	s.cli("node eligibility -disable %s", busy.name)
	s.submit(shellJob("drained", "", "while :; do date >/data/extra/date; sleep 1; done", "extra"))
	s.awaitScript(s.nas, "test -e %s/date", s.pathOnNAS("extra"))
	s.cli("node eligibility -enable %s", busy.name)
	resets, interrupted := s.resets(), s.fenced.interrupted.Load()

	s.inject("power-cut", s.nas)
	defer s.startNAS()
	s.awaitProblem(api.ProblemShareUnavailable)
	s.cli("node drain -enable -force -yes %s", idle.name)
	s.logf("the drain has finished")
	s.stopJobs("drained")
	s.submit(shellJob("waiting", "", "touch /data/extra/file", "extra"))
	s.refused("does not respond", "volume backup fenced outage.tar")
	report, _ := s.tryCLI("doctor") // it fails, because it finds something
	s.checkContains(report, "cannot reach a shared volume")
	agent := s.run(busy, "agent pid")
	s.run(busy, "agent reload")
	s.awaitScript(busy, `pid=$(agent pid); [ "$pid" != %s ]`, agent)
	s.logf("the agent has reloaded")
	s.runBatch(shellJob("unrelated", "", "true"))
	s.awaitProblem(api.ProblemShareUnavailable)
	s.await("the end of the outage", func(ctx context.Context) error {
		all, err := s.problems(ctx)
		causes := slices.DeleteFunc(all, func(p api.Problem) bool { return p.CausedBy != "" })
		if len(causes) != 1 || causes[0].Code != api.ProblemShareUnavailable || time.Since(s.faultAt) < nasOutageTime {
			return errors.Join(err, fmt.Errorf("the problems without a cause are %+v", causes))
		}
		return nil
	})

	s.startNAS()
	s.logf("the NAS is back, %.1f s after the fault", time.Since(s.faultAt).Seconds())
	s.awaitRecords(busy, s.fenced, s.smb)
	s.awaitSuccess("waiting")
	if s.resets() != resets || s.fenced.interrupted.Load() != interrupted {
		s.t.Error("a task on NFS has not survived the outage")
	}
	s.awaitSharesAvailable()
}

// startNAS does nothing if the NAS is on.
func (s *sharedFaults) startNAS() {
	if !s.nas.On() {
		s.boot(s.nas)
		s.run(s.nas, "nas mount; nas start")
	}
}

func (s *sharedFaults) awaitSharesAvailable() {
	s.t.Helper()
	s.await("the end of the problem", func(ctx context.Context) error {
		all, err := s.problems(ctx)
		if slices.ContainsFunc(all, func(p api.Problem) bool { return p.Code == api.ProblemShareUnavailable }) {
			return fmt.Errorf("the problems are %+v", all)
		}
		return err
	})
}

// nasWithoutDisk restarts the NAS with empty directories where its data was.
func (s *sharedFaults) nasWithoutDisk() {
	s.run(s.nas, "echo data >/srv/nas/registered/file; sync")
	s.cli("volume register -name registered -share nfs://%s/srv/nas/registered", s.nas.Link.Address())
	s.cli("volume create -class nfs -name unused")
	s.gatherOn(s.plain)
	s.run(s.nas, "nas stop; umount -l /srv/nas; nas start")
	s.faultAt = time.Now()
	s.submit(shellJob("registered", "", "touch /data/registered/started; grep data /data/registered/file", "registered"))
	s.submit(shellJob("unused", "", "touch /data/unused/started", "unused"))
	for name, want := range map[string]string{"registered": "it is empty", "unused": "is missing", "fenced": "is missing", "smb": "is missing"} {
		s.await("the failure of volume "+name, func(ctx context.Context) error {
			status, err := s.server().CLI(ctx, "volume", "status", name)
			if !strings.Contains(status, want) {
				return errors.Join(err, errors.New(status))
			}
			return nil
		})
	}
	s.refused("cluster-class-", "volume create -class nfs -name new")
	s.run(s.nas, "! find /srv/nas ! -type d | grep .")

	s.run(s.nas, "nas stop; nas mount; nas start")
	s.logf("the disk is mounted")
	s.awaitSuccess("registered")
	s.awaitSuccess("unused")
	s.awaitSharesAvailable()
	s.gatherOn(s.plain)
}
