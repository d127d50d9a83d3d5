//go:build linux

package hosts

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/e2e/internal/vm"
)

// TestStorageUpgrade upgrades hosts one at a time, while tasks write to a replicated and a shared volume
// that version 0.4.0 has made.
func TestStorageUpgrade(t *testing.T) {
	t.Parallel()
	released := func(t *testing.T) string { // a copy, because the upgrade replaces it
		path := filepath.Join(t.TempDir(), "cluster")
		vm.RunTool(t, "cp", vm.RunTool(t, ".ci/released-binary", "0.4.0"), path)
		return path
	}
	hosts := bootGuestsWith(t, released, vm.UserMode, 3)
	for _, g := range hosts.guests[:2] {
		hosts.run(g, "cp /mnt/cluster /usr/local/bin")
	}
	c, current := startSharedCluster(hosts, "", ""), currentBinary(t)
	replicated := c.startWorkload()
	first, second := replicated.awaitPair()
	c.cli("node eligibility -disable %s", second.name)
	shared := c.startRecorder("shared", "-class nfs", 7001, "")
	c.awaitRecords(first, replicated, shared)
	c.cli("node eligibility -enable %s", second.name)

	upgrade := func(inUse *guest, nodes ...string) {
		replicated.uninterrupted(inUse, func() {
			shared.uninterrupted(inUse, func() {
				out := c.cli("upgrade -node %s %s", strings.Join(nodes, " -node "), current)
				if strings.Count(out, "upgraded to") != len(nodes) {
					c.t.Fatalf("not all of %v were upgraded:\n%s", nodes, out)
				}
				replicated.awaitPair()
			})
		})
	}
	drain := func(from, to *guest) {
		c.cli("node drain -enable -yes %s", from.id)
		c.awaitRecords(to, replicated, shared)
		c.cli("node drain -disable -yes %s", from.id)
		replicated.awaitPair()
	}
	step := c.volumeSteps.step
	step("upgrade-node-in-use", func() { upgrade(first, first.name) })
	step("move-to-old-node", func() { drain(first, second) })
	step("upgrade-servers", func() { upgrade(second, "s1", "s2", "s3") })
	step("move-to-new-node", func() { drain(second, first) })
	step("upgrade-secondary", func() { upgrade(first, second.name) })
	step("power-cut", func() {
		replicated.continueWithout("power-cut", first, second)
		replicated.checkRecovery()
		drain(first, second)
	})
}
