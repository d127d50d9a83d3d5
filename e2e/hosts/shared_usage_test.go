//go:build linux

// This file tests the everyday use of shared volumes, on the kernel's NFS server and Samba.

package hosts

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
)

// TestSharedVolumeUsage runs independent steps on one client.
func TestSharedVolumeUsage(t *testing.T) {
	t.Parallel()
	c := newSharedCluster(t, "plugin \"raw_exec\" {\n config { enabled = true }\n}")
	c.cli("storage class add root-squash nfs://nas.test/srv/nas/root_squash")
	c.cli("storage class add all-squash nfs://nas.test/srv/nas/all_squash")
	c.step("mount-errors", c.mountErrors)
	c.step("mount-options", c.mountOptions)
	c.step("owners", c.owners)
	c.step("subpath", c.subpathOfPrivateVolume)
	c.step("move", c.moveBetweenClasses)
	c.step("mmap", c.keepMappedWrites)
	c.step("compose", c.composeProject)
	c.step("outage-during-restore", c.outageDuringRestore)
	c.step("version-fallback", c.versionFallback)
	c.step("unmounted", c.awaitUnmounted)
}

func (c sharedCluster) mountErrors() {
	c.writeFile("wrong", "username=alice\npassword=wrong\n")
	for _, test := range []struct{ args, want string }{
		{"-credentials-file wrong bad smb://nas.test/private", "refuses the user or password"},
		{"bad smb://nas.test/missing", "no such share"},
		{"bad nfs://nas.test/srv/nas/missing", "no such export"},
		{"bad nfs://nas.test/srv/nas/foreign", "does not offer it to this node"},
		{"-o vers=3 bad nfs://nas.test/srv/nas/foreign", "allow its address in the export"},
		{"-o unknown bad nfs://nas.test/srv/nas/open", "refuses a mount option"},
		{"bad nfs://nas.test/srv/nas/readonly", "it is read-only"},
		{fmt.Sprintf("bad nfs://%s/srv/nas/open", c.guests[0].Link.Address()), "does not respond"},
	} {
		c.refused(test.want, "storage class add %s", test.args)
	}
}

func (c sharedCluster) mountOptions() {
	c.cli("storage class add -o vers=3 nfs3 nfs://nas.test/srv/nas/open")
	c.cli("storage class add guest smb://nas.test/public")
	classes := []string{"nfs", "nfs3", "smb", "guest"}
	var volumes []string
	for _, class := range classes {
		c.cli("volume create -class %s -name on-%[1]s", class)
		volumes = append(volumes, "on-"+class)
	}
	c.submit(shellJob("mounts", "", `for dir in /data/on-*; do touch $dir/file; done
		grep /data/ /proc/mounts; touch /data/on-nfs/ready; until [ -e /data/on-nfs/stop ]; do sleep 0.2; done`, volumes...))
	c.awaitScript(c.nas, "test -e %s/ready", c.pathOnNAS("on-nfs"))
	c.run(c.nas, "test -e %s/file", c.pathOnNAS("on-smb"))
	c.checkPasswordIsSecret()
	c.run(c.nas, "touch %s/stop", c.pathOnNAS("on-nfs"))
	c.checkContains(c.awaitSuccess("mounts"), "vers=4.2", "vers=3,", "username=alice", "username=guest")
	for _, name := range volumes {
		c.cli("volume delete %s", name)
	}
}

// checkPasswordIsSecret searches the processes, mounts, logs and data directories.
func (c sharedCluster) checkPasswordIsSecret() {
	c.t.Helper()
	found := c.run(c.guests[0], "dmesg >/run/dmesg; grep -rlas -D skip '%s' /proc/[0-9]*/cmdline /proc/[0-9]*/environ /proc/mounts /proc/fs/cifs/DebugData "+
		"/run/dmesg /var/log /var/lib/cluster || :", passwordPattern)
	for _, s := range c.servers.Nodes() {
		found += vm.RunTool(c.t, "sh", "-c", `grep -rlas -D skip "$@" || :`, "sh", passwordPattern, s.Dir)
	}
	if found != "" {
		c.t.Errorf("the password is in %s", found)
	}
}

// ownerVolumes have the names of their classes, except for "owned". That is on the export with
// root_squash, and only user 999 can enter it.
var ownerVolumes = []string{"nfs", "root-squash", "all-squash", "smb", "owned"}

// owners runs all operations on volumes with files that only a task's user can read.
func (c sharedCluster) owners() {
	const lostOwners = "has not kept the owners"
	for _, name := range ownerVolumes[:4] {
		c.cli("volume create -class %s -name %[1]s", name)
	}
	c.cli("volume create -class root-squash -owner 999:998 -name owned")
	c.refused("decides the owners", "volume create -class all-squash -owner 999 -name refused")
	c.refused("decides the owners", "volume create -class smb -owner 999 -name refused")
	c.cli("volume register -name readonly -share nfs://nas.test/srv/nas/readonly")
	inEach := func(name, user, script string) sharedJob {
		loop := fmt.Sprintf("for name in %s; do cd /data/$name; %s; done", strings.Join(ownerVolumes, " "), script)
		return shellJob(name, user, loop, append([]string{"readonly"}, ownerVolumes...)...)
	}

	first := inEach("populate", "999:998", `grep image link of-root; mkdir -p private/deep; echo task >private/deep/file
		chmod 600 private/deep/file; chmod 500 private/deep; chmod 700 private; [ $name != owned ] || chmod 700 .`)
	first.populate = true
	c.checkContains(c.runBatch(first), "the file server restricts root")
	again := shellJob("as-root", "", "for name in "+strings.Join(ownerVolumes[:4], " ")+"; do echo root >/data/$name/by-root; done", first.volumes...)
	again.populate = true
	c.runBatch(again)

	vm.RunTool(c.t, "sh", "-ec", `cd "$0"; mkdir -p upload/dir; echo copied >upload/dir/file; chmod -R go= upload; chown -R 999:998 upload`, c.dir)
	for _, name := range ownerVolumes {
		c.cli("volume backup %s %[1]s.tar", name)
		c.run(c.nas, "touch %s/private/later", c.pathOnNAS(name))
		restored := c.cliWithWarnings("volume restore -replace %s %[1]s.tar", name)
		copied := c.cliWithWarnings("volume copy upload %s:private/upload", name)
		if want := name == "all-squash" || name == "smb"; strings.Contains(copied, lostOwners) != want || strings.Contains(restored, lostOwners) {
			c.t.Errorf("volume %s: want a warning about owners only from the copy (%t), got:\n%s%s", name, want, restored, copied)
		}
	}
	c.checkContains(c.cliWithWarnings("volume restore -replace smb nfs.tar"), lostOwners)
	c.cli("volume copy upload smb:private/upload")
	c.runBatch(inEach("verify", "999:998", `grep image link; grep task private/deep/file; grep copied private/upload/dir/file
		[ ! -e private/later ]; touch new private/new`))
	for _, name := range []string{"nfs", "root-squash", "owned"} {
		if got := c.run(c.nas, "cd %s; stat -c '%%a %%u:%%g' seed private private/deep/file private/upload/dir | xargs", c.pathOnNAS(name)); got != "700 999:998 700 999:998 600 999:998 700 999:998" {
			c.t.Errorf("volume %s has the modes and owners %s", name, got)
		}
	}

	c.run(c.nas, "install -m 600 /dev/null %s/unreadable", c.pathOnNAS("root-squash"))
	c.refused("no_root_squash", "volume backup root-squash unreadable.tar")
	for _, name := range ownerVolumes {
		path := c.pathOnNAS(name)
		c.cli("volume delete %s", name)
		c.run(c.nas, "test ! -e $(dirname %s)", path)
	}
}

// subpathOfPrivateVolume creates and mounts a directory below one that root cannot enter.
func (c sharedCluster) subpathOfPrivateVolume() {
	c.cli("volume create -class root-squash -owner 999:998 -name private")
	c.run(c.nas, "chmod 700 %s", c.pathOnNAS("private"))
	job := shellJob("subpath", "999:998", "touch /data/private/file", "private")
	job.subpath = "app/cache"
	c.runBatch(job)
	c.run(c.nas, "test -e %s/app/cache/file", c.pathOnNAS("private"))
}

// moveBetweenClasses takes a tree through all kinds of share. SMB keeps only its content.
func (c sharedCluster) moveBetweenClasses() {
	const content = "cd %s; find . -type f -exec md5sum {} + | sort; find . -printf '%%p %%y %%l\\n' | sort"
	g := c.guests[0]
	localPath := func() string {
		return c.awaitVolume("tree", "local", func(v *cluster.Volume) bool { return v.Share == nil && v.State == cluster.VolumeReady }).HostPath
	}
	compare := func(where, got, want string) {
		c.t.Helper()
		if got != want {
			c.t.Fatalf("the tree in %s is\n%s\nwant\n%s", where, got, want)
		}
	}
	c.cli("volume create -class local -name tree")
	want := c.run(g, "tree make %s; chown 999:998 %[1]s; tree show %[1]s", localPath())
	c.cli("volume move tree -class nfs")
	compare("nfs", c.run(c.nas, "tree show %s", c.pathOnNAS("tree")), want)
	c.cli("volume backup tree tree.tar")
	c.cli("volume restore -replace tree tree.tar")
	compare("the restored volume", c.run(c.nas, "tree show %s | tail -n +2", c.pathOnNAS("tree")), want[strings.Index(want, "\n")+1:])

	want = c.run(c.nas, "rm %s/fifo; "+strings.Replace(content, "%s", "%[1]s", 1), c.pathOnNAS("tree"))
	c.cli("volume move tree -class root-squash")
	compare("root-squash", c.run(c.nas, content, c.pathOnNAS("tree")), want)
	compare("root-squash", c.run(c.nas, "cd %s; stat -c '%%a %%u' . private | xargs", c.pathOnNAS("tree")), "700 999 2700 999")
	c.checkContains(c.cliWithWarnings("volume move tree -class smb"), "owners")
	c.cli("volume move tree -class local -to %s", g.name)
	compare("local", c.run(g, content, localPath()), want)
	c.awaitScript(c.nas, "! find /srv/nas -name 'set uid' | grep .")
}

// composeProject has volumes as they are written for Docker's local driver.
func (c sharedCluster) composeProject() {
	c.run(c.nas, "mkdir -m 777 /srv/nas/root_squash/project /srv/nas/smb/sub/dir/project")
	c.writeFile("compose.yaml", `name: project
services:
  app:
    image: shell:1
    user: "999:998"
    network_mode: host
    init: true
    command: ["cp /data/nfs/link /data/smb/copy; exec sleep 1d"]
    volumes: ["nfs:/data/nfs", "smb:/data/smb"]
volumes:
  nfs:
    driver_opts: {type: nfs, o: "addr=nas.test,nolock,soft,rw", device: ":/srv/nas/root_squash/project"}
  smb:
    driver_opts: {type: cifs, o: "username=alice,password=%s,vers=3.0", device: //nas.test/private/sub/dir/project}
`, strings.ReplaceAll(smbPassword, ",", ",,"))
	c.cli("compose up -d")
	c.awaitScript(c.nas, "grep image /srv/nas/smb/sub/dir/project/copy")
	c.checkPasswordIsSecret()
	c.cli("compose down -v --yes")
	c.run(c.nas, "grep image /srv/nas/root_squash/project/link /srv/nas/smb/sub/dir/project/copy")
}

func (c sharedCluster) versionFallback() {
	c.awaitUnmounted()
	c.run(c.nas, "nas stop; nas start --no-nfs-version 4")
	c.cli("volume create -class nfs -name old-server")
	c.checkContains(c.runBatch(shellJob("fallback", "", "touch /data/old-server/file; grep /data/ /proc/mounts", "old-server")), "vers=3,")
}

// keepMappedWrites backs up and moves a volume on NFS and on SMB, while a task has a file mapped.
func (c sharedCluster) keepMappedWrites() {
	awaitCount := func(want int) { // and until the file is too old to be copied again for its age alone
		c.awaitScript(c.guests[0], "seq %d | diff - /root/counts; find /root/counts ! -newermt '2 seconds ago' | grep .", want)
	}
	c.cli("volume create -class nfs -name mapped")
	vm.RunTool(c.t, "cp", "e2e/hosts/testdata/storage/mapped.hcl", c.dir)
	c.cli("job run -detach mapped.hcl")
	for i, next := range []string{"smb", "local"} {
		awaitCount(3*i + 1)
		c.cli("volume backup mapped %s.tar", next)
		vm.RunTool(c.t, "sh", "-xc", fmt.Sprintf("[ $(tar -xOf %s/%s.tar count | od -An -tu1) = %d ]", c.dir, next, 3*i+2))
		awaitCount(3*i + 2)
		c.cli("volume move mapped -class %s", next)
	}
	awaitCount(7)
	c.cli("job stop -purge mapped")
}
