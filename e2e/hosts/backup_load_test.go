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
// backup_under_load in e2e runs it on ext4 and XFS.
func TestBackupUnderLoad(t *testing.T) {
	t.Parallel()
	c := startSharedCluster(bootGuests(t, vm.System(*guestSystem), 3, "restic"), "", "")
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
