//go:build linux

package hosts

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/internal/vm"
)

// TestStorageStockKernel checks what depends on Debian's kernel, systemd and the package.
func TestStorageStockKernel(t *testing.T) {
	c := bootGuestsWith(t, binaryWithLongGrace, vm.Systemd, 2)
	c.startAgents()
	w := c.startWorkload()
	for _, test := range []struct {
		name  string
		check func(w *workload, primary, secondary *guest)
	}{
		{"encryption", checkEncryption},
		{"agent-restart", checkAgentRestart},
		{"port-guard", checkPortGuard},
		{"memory-pressure-default-timeouts", checkRecoveryFromPressure},
		{"memory-pressure", func(w *workload, _, _ *guest) { w.writeUnderPressure(20*time.Second, 128) }},
		{"reboot", checkCleanReboot},
	} {
		passed := t.Run(test.name, func(subtest *testing.T) {
			w.t = subtest
			defer func() { w.t = t }()
			primary, secondary := w.awaitPair()
			test.check(w, primary, secondary)
		})
		if !passed {
			return
		}
	}
}

// checkEncryption requires that a text reaches the secondary's disk without appearing on the LAN.
func checkEncryption(w *workload, primary, secondary *guest) {
	const text, lines = "confidential-row", 32
	line := strings.Repeat(text, 2048)
	seen := w.startCapture(secondary, text)
	w.check(w.withRecorder(w.context(), primary, func(conn net.Conn) (err error) { // not over the LAN
		responses := bufio.NewReader(conn)
		for i := 0; i < lines && err == nil; i++ {
			if _, err = fmt.Fprintln(conn, line); err == nil {
				_, err = responses.ReadString('\n')
			}
		}
		return err
	}))
	w.run(secondary, "grep -q %s /var/lib/cluster/volumes/replicas/*/disk.img", text)
	if n := seen.matches.Load(); n > 0 {
		w.t.Fatalf("%d frames contain the text", n)
	}
	w.await("the replicated data in the capture", func(context.Context) error {
		if n := seen.tunnelBytes.Load(); n < int64(lines*len(line)) {
			return fmt.Errorf("the tunnel has carried only %d bytes", n)
		}
		return nil
	})
	w.logf("%d frames contain the text, after %d bytes in the tunnel", seen.matches.Load(), seen.tunnelBytes.Load())

	w.run(secondary, "echo %s >/dev/tcp/%s/%d", text, primary.Link.Address(), recorderPort)
	w.await("the capture to find the text when it is sent unencrypted", func(context.Context) error {
		if seen.matches.Load() == 0 {
			return errors.New("no frame contains it")
		}
		return nil
	})
}

// checkAgentRestart requires that DRBD and the task do not notice restarts and upgrades of the agents.
func checkAgentRestart(w *workload, primary, _ *guest) {
	const history = `pidof recorder || echo none; dmesg | grep -cE 'drbd.* (conn|pdsk|role|susp)\('`
	before := w.run(primary, history)
	for _, command := range []string{"systemctl restart cluster", "dpkg --force-unsafe-io -i /mnt/current.deb"} {
		for _, g := range w.guests {
			const watcher = "pgrep -o -P $(systemctl show -P MainPID cluster) drbdsetup" // an upgrade keeps the agent's own PID
			old := w.run(g, watcher)
			w.run(g, "%s", command)
			w.await("the new agent on "+g.name, func(ctx context.Context) error {
				_, err := g.Run(ctx, "new=$("+watcher+"); [ $new != "+old+" ]")
				return err
			})
			w.awaitPair()
		}
		if after := w.run(primary, history); after != before {
			w.t.Fatalf("after `%s`, the task's PID and the number of DRBD's state changes are %q, want %q", command, after, before)
		}
	}
	w.checkRecords(primary)
}

// binaryWithLongGrace builds this tree with a longer connectedGrace, because an emulated agent can
// take more than a minute to restart. The servers still decide whether the pair is connected.
func binaryWithLongGrace(t *testing.T) string {
	t.Helper()
	const source = "../../server/internal/storage/replicas/policy.go"
	dir := t.TempDir()
	policy, overlay, binary := filepath.Join(dir, "policy.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, "cluster")
	text, err := os.ReadFile(source)
	before, after, found := strings.Cut(string(text), "\tconnectedGrace = ")
	if !found {
		t.Fatalf("%s does not define connectedGrace: %v", source, err)
	}
	path, err := filepath.Abs(source)
	if err := errors.Join(err,
		os.WriteFile(policy, []byte(before+"\tconnectedGrace = 10 * "+after), 0o600),
		os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace": {%q: %q}}`, path, policy), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	vm.Compile(t, "amd64", "cmd/cluster", binary, "build", "-overlay", overlay)
	return binary
}

// replicaEndpoints returns the addresses of the guest's only replica and of its peer.
func (c *storageCluster) replicaEndpoints(g *guest) (own, peer netip.AddrPort) {
	c.t.Helper()
	link := strings.Fields(strings.ReplaceAll(c.run(g, "cat /run/cluster-drbd/*.link"), "ipv4:", ""))
	return netip.MustParseAddrPort(link[0]), netip.MustParseAddrPort(link[1])
}

// checkPortGuard requires that no task can connect to a replica. DRBD listens only while it waits for
// its peer, so the test stops the agents, which would reconnect the pair.
func checkPortGuard(w *workload, primary, secondary *guest) {
	own, peer := w.replicaEndpoints(primary)
	w.cli("job run %s", vm.RunTool(w.t, "realpath", "e2e/hosts/testdata/storage/prober.hcl"))
	expect := func(when, want string, targets ...netip.AddrPort) {
		w.onEach(w.guests, func(g *guest) error {
			for _, target := range targets {
				if got, err := g.Run(w.context(), fmt.Sprintf("probe %s %d", target.Addr(), target.Port())); err != nil || strings.TrimSpace(got) != want {
					return errors.Join(err, fmt.Errorf("%s, the tasks on %s report %q for %s, want %q", when, g.name, got, target, want))
				}
			}
			return nil
		})
	}
	const closed, open = "bridge=closed host=closed", "bridge=open host=open"
	for _, g := range w.guests {
		w.await("the probers on "+g.name, func(ctx context.Context) error {
			_, err := g.Run(ctx, "[ $(ls /var/lib/cluster/alloc/*/prober/local/response | wc -l) = 2 ]")
			return err
		})
	}
	expect("while the pair is connected", closed, own, peer)

	for _, g := range w.guests {
		w.run(g, "systemctl stop cluster")
	}
	w.awaitWrite(primary)
	w.run(secondary, "drbdsetup disconnect ipv4:%s ipv4:%s --force=yes", peer, own)
	control := netip.AddrPortFrom(own.Addr(), cluster.ReplicationPortBase+cluster.MaxReplicatedVolumes)
	w.run(primary, "busybox nc -ll -p %d -e true </dev/null &>/dev/null & echo $! >/run/control.pid", control.Port())
	w.await("DRBD and the control to listen", func(ctx context.Context) error {
		_, err := primary.Run(ctx, fmt.Sprintf("ss -Hltn src %s | grep .; ss -Hltn sport %d | grep .", own, control.Port()))
		return err
	})
	expect("while DRBD listens", closed, own, netip.AddrPortFrom(primary.Link.Address(), own.Port()))
	expect("at the first port after the range", open, control)
	w.run(primary, "ss -Hltn src %s | grep .; kill $(</run/control.pid)", own)

	for _, g := range w.guests {
		w.run(g, "systemctl start cluster")
	}
	primary, _ = w.awaitPair()
	w.checkRecords(primary)
	w.cli("job stop -purge prober")
}

// checkCleanReboot requires that a shutdown unmounts the volume, and that the secondary takes over.
func checkCleanReboot(w *workload, primary, secondary *guest) {
	w.run(secondary, "dmesg --clear")
	start := time.Now()
	w.check(primary.Shutdown(w.context()))
	w.logf("the shutdown took %s", time.Since(start).Round(time.Second))
	w.awaitWrite(secondary)
	w.checkRecords(secondary)
	if log := w.run(secondary, "dmesg"); strings.Contains(log, "recovery complete") {
		w.t.Errorf("the volume was not unmounted:\n%s", log)
	}
	console, err := os.ReadFile(filepath.Join(w.dir, primary.name+".console"))
	w.check(err)
	if text := string(console); strings.Contains(text, "blocked for more than") || strings.Contains(text, "Timed out") {
		w.t.Errorf("the shutdown has waited for a timeout:\n%s", text)
	}
	w.boot(primary)
	primary, _ = w.awaitPair()
	w.checkRecords(primary)
	w.cli("volume compare data")
}
