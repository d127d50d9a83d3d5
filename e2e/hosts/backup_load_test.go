//go:build linux

package hosts

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/internal/vm"
)

// TestBackupUnderLoad runs e2e/testdata/busy/scenario on a replicated volume and on NFS. The script
// backup_under_load in e2e runs it on ext4 and XFS. The first step runs a package test that needs NFS.
func TestBackupUnderLoad(t *testing.T) {
	t.Parallel()
	packageTests := filepath.Join(t.TempDir(), "treecopy.test")
	vm.Compile(t, "amd64", "internal/files/treecopy", packageTests, "test", "-c")
	c := startSharedCluster(bootGuests(t, vm.System(*guestSystem), 3, "restic", packageTests), "", "")
	c.step("change-detection", func() {
		for _, version := range []string{"3", "4.2"} {
			out := c.run(c.guests[0], `modprobe -a nfsv3 nfsv4; mkdir -p /srv/%s/{own,other}; cd /srv/%[1]s
				mount -o vers=%[1]s,nolock,nosharecache,actimeo=600 nas.test:/srv/nas/open own
				mount -o vers=3,nolock,nosharecache nas.test:/srv/nas/open other # version 4 would share the delegations
				CLUSTER_TEST_NFS=$PWD treecopy.test -test.v -test.run '^TestStubMirrorOnNFS$' 2>&1; umount own other`, version)
			c.logf("NFS %s: %s", version, out)
			c.checkContains(out, "--- PASS")
		}
	})
	mapwriter := filepath.Join(c.dir, "mapwriter")
	vm.Compile(t, "amd64", "e2e/internal/cmd/mapwriter", mapwriter, "build")
	c.pushImage("busy", "1", "MAPWRITER="+mapwriter)
	c.startRESTServer()
	for _, volume := range []struct{ name, flags string }{{"replicated", "-replicas 2 -capacity 256MiB"}, {"nfs", "-class nfs"}} {
		c.step(volume.name, func() {
			c.cli("volume create -name %s %s", volume.name, volume.flags)
			scenario, err := filepath.Abs("../testdata/busy/scenario")
			c.check(err)
			ctx, cancel := context.WithTimeout(c.t.Context(), 3**stepTimeout)
			defer cancel()
			cmd := c.server().Any(ctx, scenario, c.binary, volume.name, "repositories")
			cmd.Stdout, cmd.WaitDelay = c.t.Output(), time.Second
			cmd.Env = append(cmd.Env, "SLOWDOWN=20") // or the writers would use up the guest's CPU
			cmd.Stderr = cmd.Stdout
			c.check(cmd.Run())
		})
	}
}

// startRESTServer adds the restic destination "store". Its files are in the directory "repositories".
func (c sharedCluster) startRESTServer() {
	s := c.server()
	address := s.Address().String() + ":8000" // in the server's own network namespace
	c.check(os.Mkdir(filepath.Join(c.dir, "repositories"), 0o700))
	server := s.Any(c.t.Context(), "rest-server", "--no-auth", "--listen", address, "--path", "repositories")
	c.check(server.Start())
	c.t.Cleanup(func() { _ = server.Wait() }) // the end of the test has killed it
	c.await("the REST server", func(ctx context.Context) error {
		return s.Any(ctx, "curl", "--silent", "--noproxy", "*", address).Run()
	})
	c.writeFile("pw", "correct horse battery staple\n")
	c.cli("backup destination add -format restic -password-file pw store rest:http://%s/", address)
}
