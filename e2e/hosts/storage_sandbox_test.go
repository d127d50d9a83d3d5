//go:build linux

package hosts

import (
	"bufio"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/internal/vm"
)

var (
	sandboxTime = flag.Duration("sandbox.time", 0, "how long TestStorageSandbox keeps its cluster")
	sandboxBare = flag.Bool("sandbox.bare", false, "boot two guests without agents")
)

// TestStorageSandbox provides a cluster for experiments from a shell.
func TestStorageSandbox(t *testing.T) {
	if *sandboxTime == 0 && !testing.Short() {
		t.Skip("run it with `make storage-sandbox`")
	}
	var c *storageCluster
	if *sandboxBare {
		c = bootGuests(t, vm.System(*guestSystem), 2)
	} else {
		c = newStorageCluster(t, vm.System(*guestSystem), 3)
		c.writeCommand("cluster", "env", "CLUSTER_ADDR=unix://"+filepath.Join(c.server().Data(), "api.sock"), c.binary)
	}
	for _, g := range c.guests {
		c.writeCommand(g.name, g.Link.Command(t.Context(), "ssh", "-q", "-F", "none",
			"-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", "root@"+vm.ControlAddress).Args...)
	}
	path := filepath.Join(c.dir, "control")
	c.check(syscall.Mkfifo(path, 0o600))
	control, err := os.OpenFile(path, os.O_RDWR, 0)
	c.check(err)
	defer control.Close()
	c.check(control.SetDeadline(time.Now().Add(*sandboxTime)))
	usage := fmt.Sprintf(`the sandbox is ready in %s
./cluster ARGUMENT…      run the CLI against s1
./a [COMMAND]            log in to a guest: a, b or c, at 10.77.0.1 to 10.77.0.3
echo FAULT a >control    inject one of %v
echo heal >control       end all faults
echo quit >control       remove the sandbox`, c.dir, slices.Sorted(maps.Keys(faults)))
	t.Log(usage)
	for lines := bufio.NewScanner(control); lines.Scan() && lines.Text() != "quit"; {
		switch word, name, _ := strings.Cut(lines.Text(), " "); {
		case word == "heal":
			c.heal()
		case faults[word] != nil && c.named(name) != nil:
			c.inject(word, c.named(name))
		default:
			t.Log(usage)
		}
	}
}

func (c *storageCluster) writeCommand(name string, args ...string) {
	script := fmt.Sprintf("#!/bin/sh\nexec '%s' \"$@\"\n", strings.Join(args, "' '"))
	c.check(os.WriteFile(filepath.Join(c.dir, name), []byte(script), 0o755))
}
