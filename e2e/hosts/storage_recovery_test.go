//go:build linux

// This file has the steps of TestStorageLifecycle that warn of a loss of data, or recover from one.

package hosts

import (
	"os"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func (l *lifecycle) createSmall(name string) volumeHosts {
	l.t.Helper()
	l.cli("volume create -name %s -replicas 2 -capacity 64MiB", name)
	return l.awaitInSync(name)
}

func (l *lifecycle) runOutOfInodes() {
	v := l.createSmall("files")
	l.run(v.primary, "cd %s; seq $(stat -f -c %%d .) | xargs touch", v.path)
	if p := l.awaitProblem(api.ProblemDiskFilling); !strings.Contains(p.Title, "files is running out of inodes") {
		l.t.Fatalf("got the problem %+v", p)
	}
	l.cli("volume create -name files -capacity 160MiB")
	l.run(v.primary, "touch %s/more", v.path)
	l.cli("volume delete files")
}

func (l *lifecycle) installKernelWithoutDRBD() {
	g := l.awaitInSync("data").secondary
	l.run(g, `mkdir -p /run/modules/99-cloud; touch /run/modules/99-cloud/modules.order
		cp -a /lib/modules/$(uname -r) /run/modules; touch /run/modules/$(uname -r)/modules.order; mount --bind /run/modules /lib/modules`)
	out, err := l.tryCLI("doctor -skip resolver")
	if !strings.Contains(out, g.name+": 99-cloud has no drbd module\n") || strings.Contains(out, "does not reserve") {
		l.t.Fatalf("want a warning about only that kernel, got %v:\n%s", err, out)
	}
	l.run(g, "umount /lib/modules; rm -r /run/modules")
}

// readWithoutDRBD runs the manual's commands on a secondary, whose journal is as after a power cut.
func (l *lifecycle) readWithoutDRBD() {
	guide, err := os.ReadFile("../../docs/reference/replica-recovery.md")
	l.check(err)
	_, section, _ := strings.Cut(string(guide), "## Read a replica without DRBD")
	_, script, _ := strings.Cut(section, "```sh\n")
	script, _, _ = strings.Cut(script, "```")
	v := l.createSmall("pgdata")
	want := l.run(v.primary, "tree make %[1]s/tree; sync -f %[1]s; tree show %[1]s/tree", v.path)
	if got := l.run(v.secondary, "cd /root\n%s tree show /root/pgdata/tree; rm -r pgdata*", script); got != want {
		l.t.Fatalf("the copy has:\n%s\nwant:\n%s", got, want)
	}
	l.cli("volume compare pgdata")
	l.cli("volume delete pgdata")
}

func (l *lifecycle) adoptOnlyCompleteReplica() {
	v := l.createSmall("lost")
	l.run(v.primary, "cd %s; echo rows >file; sync -f .", v.path)
	minor := strings.TrimSpace(l.run(v.primary, "findmnt -no SOURCE -T %s | tr -dc 0-9", v.path))
	l.run(v.secondary, "drbdsetup pause-sync %s; drbdsetup invalidate %[1]s", minor)
	l.cli("volume delete -force lost")
	for _, g := range []*guest{v.primary, v.secondary} {
		l.awaitScript(g, "[ ! -e /sys/block/drbd%s ]", minor)
	}
	l.refused("the replica is incomplete", "volume adopt -node %s %s", v.secondary.name, v.ID)
	l.cli("volume adopt -node %s %s", v.primary.name, v.ID)
	v = l.awaitInSync("lost")
	l.run(v.primary, "grep rows %s/file", v.path)
	l.cli("volume delete lost")
}

// interruptRestore cuts the primary's power once a restore has set the volume's data aside.
func (l *lifecycle) interruptRestore() {
	v := l.createSmall("large")
	const write, read = "cd %s; yes %s | head -c 36M >file; sync file; cksum <file", "cksum <%s/file"
	backedUp := l.run(v.primary, write, v.path, "backup")
	l.cli("volume backup large large.tar")
	previous := l.run(v.primary, write, v.path, "previous")
	ended, server, ctx := make(chan struct{}), l.server(), l.context()
	go func() {
		defer close(ended)
		_, _ = server.CLI(ctx, "volume", "restore", "-replace", "large", "large.tar")
	}()
	l.run(v.primary, "pid=$(agent pid); cd %s/..; until [ -e .cluster-coming ]; do sleep 0.01; done; kill -STOP $pid; [ ! -e data ]", v.path)
	l.inject("power-cut", v.primary)
	l.awaitVolume("large", "failed over", func(now *cluster.Volume) bool { return now.Replication.On(v.secondary.id).Status.MountPath != "" })
	l.heal()
	<-ended
	l.awaitInSync("large")
	l.refused(cluster.VolumeAwaitsRestore, "volume backup large empty.tar")
	if p := l.awaitProblem(api.ProblemVolumeUnavailable); !strings.Contains(p.Command, "volume restore") {
		l.t.Fatalf("got the problem %+v", p)
	}

	l.cli("volume move large -to %s", v.primary.name)
	if got := l.run(v.primary, read, v.path); got != previous {
		l.t.Fatalf("the checksum is %s, want that of the previous data, %s", got, previous)
	}
	l.cli("volume restore -replace large large.tar")
	l.cli("volume move large -to %s", v.secondary.name)
	if got := l.run(v.secondary, read, v.path); got != backedUp {
		l.t.Fatalf("the checksum is %s, want that of the backup, %s", got, backedUp)
	}
	l.cli("volume delete large")
}
