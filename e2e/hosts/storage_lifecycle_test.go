//go:build linux

package hosts

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
)

// TestStorageLifecycle runs the planned operations on replicated volumes. Most steps use the volume
// "data" while the recorder writes to it, and each can run without the earlier ones.
func TestStorageLifecycle(t *testing.T) {
	t.Parallel()
	c := bootGuests(t, vm.System(*guestSystem), 3)
	for _, g := range c.guests {
		c.run(g, `mkdir -p /etc/cluster.d; printf 'plugin "raw_exec" {\n config { enabled = true }\n}\n' >/etc/cluster.d/raw_exec.hcl`)
	}
	c.run(c.named("c"), "mv /usr/sbin/drbdmeta /root")
	c.startAgents()
	l := &lifecycle{volumeSteps: volumeSteps{c}}
	l.step("refuse-without-tools", func() {
		l.refused("install the package drbd-utils", "volume create -name data -replicas 2 -capacity 64MiB -node c")
	})
	c.run(c.named("c"), "mv /root/drbdmeta /usr/sbin") // the agent notices that without a restart

	l.writes = c.startWorkload()
	v := l.awaitInSync("data")
	l.tree = c.run(v.primary, "tree make %[1]s/tree; tree show %[1]s/tree", v.path)
	l.step("peer-timeout", l.checkPeerTimeout)
	l.step("refuse-without-space", l.refuseWithoutSpace)
	l.step("switch-over", l.switchOver)
	l.step("drain", l.drain)
	l.step("move-to-third-node", l.moveToThirdNode)
	l.step("compare-and-rebuild", l.compareAndRebuild)
	l.step("grow", l.grow)
	l.step("convert", l.convert)
	l.step("back-up-and-restore", l.backUpAndRestore)
	l.step("move-full-volume", l.moveFullVolume)
	l.step("inodes", l.runOutOfInodes)
	l.step("kernel-without-drbd", l.installKernelWithoutDRBD)
	l.step("read-without-drbd", l.readWithoutDRBD)
	l.step("adopt", l.adoptOnlyCompleteReplica)
	l.step("interrupted-restore", l.interruptRestore)
	l.step("group", l.moveGroup)
	l.step("block-device", l.useBlockDevice)
	l.step("delete", l.deleteLastVolume)
}

type lifecycle struct {
	volumeSteps
	writes *workload
	tree   string // the description of the directory "tree"
}

// checkPeerTimeout compares the kernel's settings with the manual: DRBD drops a silent peer after 5 to 7 s.
func (l *lifecycle) checkPeerTimeout() {
	settings := l.run(l.awaitInSync("data").primary, "drbdsetup show --show-defaults")
	setting := func(name string, unit time.Duration) time.Duration {
		match := regexp.MustCompile(name + `\s+(\d+);`).FindStringSubmatch(settings)
		if match == nil {
			l.t.Fatalf("%s is missing in:\n%s", name, settings)
		}
		n, _ := strconv.Atoi(match[1])
		return time.Duration(n) * unit
	}
	interval, timeout := setting("ping-int", time.Second), setting("ping-timeout", time.Second/10)
	if longest := 2*interval + timeout; timeout < 5*time.Second || longest > 7*time.Second {
		l.t.Errorf("a silent peer is dropped after %v to %v, want 5 to 7 s", timeout, longest)
	}
}

func (l *lifecycle) checkTree(g *guest, path string) {
	l.t.Helper()
	if got := l.run(g, "tree show %s/tree", path); got != l.tree {
		l.t.Fatalf("%s on %s has:\n%s\nwant:\n%s", path, g.name, got, l.tree)
	}
}

// checkData requires that the volume "data" is in sync and in use on that guest, and has lost nothing.
func (l *lifecycle) checkData(primary *guest) volumeHosts {
	l.t.Helper()
	l.writes.awaitWrite(primary)
	l.writes.checkRecords(primary)
	v := l.awaitInSync("data")
	l.checkTree(primary, v.path)
	return v
}

const replicasDir = "/var/lib/cluster/volumes/replicas"

// imageOn returns the file of a guest's replica.
func (v volumeHosts) imageOn(g *guest) string {
	return fmt.Sprintf("%s/%s/disk.img", replicasDir, v.Replication.On(g.id).ID)
}

func (l *lifecycle) checkPreallocated(v volumeHosts) {
	l.t.Helper()
	for _, g := range []*guest{v.primary, v.secondary} {
		l.run(g, "bytes=$(stat -c '%%b * %%B' %s); [ $(($bytes)) -ge %d ]", v.imageOn(g), v.RequestedCapacityMinBytes)
	}
}

func (l *lifecycle) refuseWithoutSpace() {
	const remedy = "request less, or free up space"
	l.refused(remedy, "volume create -name huge -replicas 2 -capacity 5GiB")
	l.refused(remedy, "volume create -name data -replicas 2 -capacity 5GiB")
	l.checkPreallocated(l.awaitInSync("data"))
}

// checkSwitchover runs a command that must swap the roles of the replicas without copying.
func (l *lifecycle) checkSwitchover(v volumeHosts, format string, args ...any) {
	l.t.Helper()
	const resyncs = "dmesg | grep 'Began resync' || true"
	l.writes.awaitWrite(v.primary)
	before, start := l.run(v.secondary, resyncs), time.Now()
	l.cli(format, args...)
	l.logf("the command took %v", time.Since(start).Round(time.Second/10))
	l.writes.awaitWrite(v.secondary)
	l.logf("the switchover took %v, with the task's stop and start", time.Since(start).Round(time.Second/10))
	if after := l.checkData(v.secondary); after.secondary != v.primary || l.run(v.secondary, resyncs) != before {
		l.t.Fatalf("data was copied; the secondary is %s", after.secondary.name)
	}
}

func (l *lifecycle) switchOver() {
	v := l.awaitInSync("data")
	l.checkSwitchover(v, "volume move data -to %s", v.secondary.name)
}

func (l *lifecycle) drain() {
	v := l.awaitInSync("data")
	l.checkSwitchover(v, "node drain -enable -yes %s", v.primary.id)
	l.cli("node drain -disable -yes %s", v.primary.id)
}

// awaitUnused waits until nothing of a replica remains on the guest.
func (l *lifecycle) awaitUnused(g *guest) {
	l.t.Helper()
	l.awaitScript(g, `left=$(find /var/lib/cluster/volumes -mindepth 1 ! -name lost+found ! -name replicas
		find /sys/block -name 'drbd*' -o -name 'loop7???'
		find /run/cluster-drbd -mindepth 1 ! -name handler ! -name owner ! -name mounts 2>/dev/null || true
		pgrep -l '^drbd(setup|meta|_)' || true)
		echo "$left"; [ -z "$left" ]`)
}

func (l *lifecycle) moveToThirdNode() {
	v := l.awaitInSync("data")
	l.awaitNodesReplicate()
	l.cli("volume move data -to %s", v.spare.name)
	l.awaitUnused(l.checkData(v.spare).spare)
	l.cli("volume compare data")
}

// awaitNodesReplicate waits until the agents have found their tools.
func (l *lifecycle) awaitNodesReplicate() {
	l.t.Helper()
	for _, g := range l.guests {
		l.await("replication on "+g.name, func(ctx context.Context) error {
			n, _, err := l.server().API().Node(ctx, g.id, api.Query{})
			if err == nil && n.Attributes[cluster.AttributeReplication] == "" {
				err = errors.New(n.Attributes[cluster.AttributeReplicationObstacle])
			}
			return err
		})
	}
}

func (l *lifecycle) compareAndRebuild() {
	v := l.awaitInSync("data")
	l.run(v.secondary, "dd if=/dev/urandom of=%s bs=4K seek=16000 count=1 oflag=direct conv=notrunc,fsync", v.imageOn(v.secondary))
	l.refused("4.0 KiB differ", "volume compare data")
	l.cli("volume rebuild -node %s data", v.secondary.name)
	if last := volumestatus.LastComparison(l.awaitInSync("data").Replication); last.VerifiedAt != 0 {
		l.t.Fatalf("the new replica was not compared, but the status is %+v", last)
	}
	l.cli("volume compare data")
	l.awaitNodesReplicate()
	l.cli("volume rebuild data")
	if after := l.checkData(v.primary); after.secondary != v.spare {
		l.t.Fatalf("the secondary is %s, want %s", after.secondary.name, v.spare.name)
	}
	l.awaitUnused(v.secondary)
}

func (l *lifecycle) grow() {
	v := l.awaitInSync("data")
	const taskStart = "ps -C recorder -o pid=,lstart="
	l.writes.awaitWrite(v.primary)
	task := l.run(v.primary, taskStart)
	l.cli("volume create -name data -replicas 2 -capacity 96MiB")
	l.cli("volume create -name data -replicas 2 -capacity 160MiB") // adds a block group
	l.refused("cannot shrink", "volume create -name data -replicas 2 -capacity 96MiB")
	if l.run(v.primary, taskStart) != task {
		l.t.Fatal("the task was restarted")
	}
	sum := l.run(v.primary, "cd %s; fallocate -l 130M filler; head -c 2M /dev/urandom | tee late | md5sum", v.path)
	l.checkPreallocated(l.checkData(v.primary))
	l.switchOver()
	if got := l.run(v.secondary, "cd %s; md5sum <late; rm filler late", v.path); got != sum {
		l.t.Fatalf("the checksum is %s, want %s", got, sum)
	}
	l.cli("volume compare data")
}

func (l *lifecycle) convert() {
	v := l.awaitInSync("data")
	l.cli("volume create -name data -replicas 1")
	local := l.awaitVolume("data", "local", func(v *cluster.Volume) bool { return v.Replication == nil })
	l.writes.awaitWrite(v.primary)
	l.writes.checkRecords(v.primary)
	l.checkTree(v.primary, local.HostPath)
	l.awaitScript(v.primary, `[ -z "$(ls %s)" ]`, replicasDir)
	l.awaitUnused(v.secondary)

	l.run(v.primary, "yes | head -c 62M >%s/large", local.HostPath)
	l.refused("do not fit", "volume create -name data -replicas 2 -capacity 64MiB")
	l.writes.awaitWrite(v.primary)
	l.checkTree(v.primary, local.HostPath)
	l.run(v.primary, "rm %s/large", local.HostPath)

	l.cli("volume create -name data -replicas 2 -capacity 64MiB")
	l.checkData(v.primary)
	l.awaitScript(v.primary, "[ ! -e %s ]", local.HostPath)
	l.switchOver()
}

func (l *lifecycle) backUpAndRestore() {
	l.cli("volume backup data data.tar")
	l.cli("volume create -name copy -replicas 2 -capacity 64MiB")
	l.cli("volume restore copy data.tar")
	v := l.awaitInSync("copy")
	l.checkTree(v.primary, v.path)

	l.run(v.primary, "cd %s; rm -r tree/private; touch extra", v.path)
	l.cli("volume move copy -to %s", v.secondary.name)
	l.refused("it is not empty", "volume restore copy data.tar")
	l.cli("volume restore -replace copy data.tar")
	l.cli("volume move copy -to %s", v.primary.name)
	l.checkTree(v.primary, v.path)
	l.run(v.primary, "cd %s; [ ! -e extra ] && [ -s records ]", v.path)

	l.cli("volume backup copy copy.tar")
	l.cli("volume delete copy")
	l.cli("volume restore -node %s restored copy.tar", v.spare.name)
	restored := l.awaitVolume("restored", "ready", func(v *cluster.Volume) bool { return v.State == cluster.VolumeReady })
	l.checkTree(v.spare, restored.HostPath)
	l.cli("volume delete restored")
}

func (l *lifecycle) moveFullVolume() {
	l.cli("volume create -name full -replicas 2 -capacity 64MiB")
	v := l.awaitInSync("full")
	sum := l.run(v.primary, "head -c 1M /dev/urandom | tee %s/file | md5sum", v.path)
	l.cli("volume backup full full.tar")
	l.run(v.primary, `cd %s; fallocate -l 64M filler || true; sync -f .
		for i in $(seq 1000); do echo >$i || break; done; ! mkdir more`, v.path)
	l.cli("volume move full -to %s", v.secondary.name)
	if got := l.run(v.secondary, "md5sum <%s/file", v.path); got != sum {
		l.t.Fatalf("the checksum is %s, want %s", got, sum)
	}
	l.cli("volume restore -replace full full.tar")
	if got := l.run(v.secondary, "cat %s/* | md5sum", v.path); got != sum {
		l.t.Fatalf("after the restore, the checksum is %s, want %s", got, sum)
	}
	l.cli("volume delete full")
}

// moveGroup runs tasks of all drivers on two volumes that start on different nodes.
func (l *lifecycle) moveGroup() {
	l.pushImage("shell", "1")
	l.cli("volume create -name one -replicas 2 -capacity 64MiB -node a")
	l.cli("volume create -name two -replicas 2 -capacity 64MiB -node b -mode 0777")
	vm.RunTool(l.t, "cp", "e2e/hosts/testdata/storage/pair.hcl", l.dir)
	l.cli("job run -detach pair.hcl") // it cannot be placed until the volumes are on one node
	l.check(l.servers.AwaitPlaced(l.context(), "pair", 1, *stepTimeout))
	one := l.awaitInSync("one")
	l.awaitVolume("two", "on the nodes of one", func(v *cluster.Volume) bool {
		return v.Replication.Primary == one.primary.id && v.Replication.On(one.secondary.id).CanTakeOver()
	})
	two := l.awaitInSync("two")
	awaitTasks := func(g *guest, starts string) {
		l.t.Helper()
		l.awaitScript(g, `for file in %[1]s/container %[2]s/sub/path/container %[2]s/exec/exec %[2]s/raw_exec; do
			nodes=$(uniq $file | xargs); echo "$file: $nodes"; [ "$nodes" = '%[3]s' ]; done`, one.path, two.path, starts)
		l.run(g, `cd %s; [ "$(cat file) $(stat -c %%u . file | xargs)" = 'from the image 1000 1000' ]`, one.path)
	}
	awaitTasks(one.primary, one.primary.name)
	l.cli("volume move two -to %s", one.secondary.name)
	awaitTasks(one.secondary, one.primary.name+" "+one.secondary.name)
	l.cli("job stop -purge pair")
	l.awaitDeleted("one")
	l.awaitDeleted("two")
}

// awaitDeleted deletes a volume once its tasks have stopped.
func (l *lifecycle) awaitDeleted(name string) {
	l.t.Helper()
	l.await("the deletion of "+name, func(ctx context.Context) error {
		_, err := l.server().CLI(ctx, "volume", "delete", name)
		return err
	})
}

func (l *lifecycle) useBlockDevice() {
	const create = "volume create -name raw -replicas 2 -node a -device a=" + vm.SpareDevice + " -device b=" + vm.SpareDevice + " -capacity %s"
	const checksum = "dd if=" + vm.SpareDevice + " iflag=direct bs=4M status=none | cksum"
	a, b := l.named("a"), l.named("b")
	before := l.run(b, "mkfs.ext4 -q %s; %s", vm.SpareDevice, checksum)
	l.refused("contains data", create, "64MiB")
	l.cli("volume delete raw")
	if l.run(b, checksum) != before {
		l.t.Fatal("the refused device has changed")
	}

	l.run(b, "blkdiscard --zeroout --force %s", vm.SpareDevice)
	l.cli(create, "64MiB")
	v := l.awaitInSync("raw")
	tree := l.run(a, "tree make %[1]s/tree; tree show %[1]s/tree", v.path)
	l.refused("enlarge the device", create, "200MiB")
	l.cli(create+" -device c="+vm.SpareDevice, "100MiB")
	l.run(l.named("c"), `dmsetup load spare --table "0 %d $(dmsetup table spare | cut -d' ' -f3-)"; dmsetup --noudevsync resume spare`, 110<<11)
	l.awaitNodesReplicate()
	l.refused("18 MiB smaller", "volume rebuild -node c raw")
	l.cli("volume rebuild -node b raw")
	l.cli("volume move raw -to b")
	if got := l.run(b, "tree show %s/tree", v.path); got != tree {
		l.t.Fatalf("b has:\n%s\nwant:\n%s", got, tree)
	}
	l.cli("volume compare raw")
	l.cli("volume delete raw")
	l.cli(create, "64MiB") // both devices are blank again
	l.cli("volume delete raw")
}

func (l *lifecycle) deleteLastVolume() {
	l.refused("stop the job first", "volume delete data")
	l.checkData(l.awaitInSync("data").primary)
	l.cli("job stop -purge recorder")
	l.awaitDeleted("data")
	for _, g := range l.guests {
		l.awaitUnused(g)
	}
}
