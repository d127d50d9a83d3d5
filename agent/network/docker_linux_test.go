package network

import (
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/testhost"
)

// A real Docker Engine starts after the first network, drops unknown traffic, restarts, and
// outlives the last network.
func TestCoexistsWithDocker(t *testing.T) {
	testhost.NeedsNamespaces(t)
	for _, program := range []string{"dockerd", "iptables"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	host := newTestHost(t)
	host.run()
	id, made := host.join(Port{Port: 8080, To: 80})
	host.serveName(made.Namespace, "web", 80)
	host.serveName(host.client, "server", 80)
	dir := t.TempDir()
	socket := "unix://" + filepath.Join(dir, "docker.sock")
	for range 2 {
		engine := exec.Command("dockerd", "--data-root", filepath.Join(dir, "data"), "--exec-root", filepath.Join(dir, "exec"), "--pidfile", filepath.Join(dir, "pid"), "--host", socket)
		check(t, engine.Start())
		t.Cleanup(func() { _ = engine.Process.Signal(syscall.SIGTERM); _ = engine.Wait() })
		for deadline := time.Now().Add(time.Minute); exec.Command("docker", "--host", socket, "version").Run() != nil; <-time.After(50 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("Docker Engine did not start")
			}
		}
		if rules := host.command("iptables", "-S"); !strings.Contains(rules, "-P FORWARD DROP") {
			t.Fatalf("want Docker's policy FORWARD DROP in:\n%s", rules)
		}
		host.eventually("the port responds", func() bool { return host.tryQuery(host.client, "tcp", node4, 8080) != "" })
		host.expect(host.client, node4, 8080, "web 192.0.2.2")
		host.expect(host.client, node6, 8080, "web 2001:db8::2")
		host.expect(made.Namespace, client4, 80, "server 192.0.2.1")
		check(t, engine.Process.Signal(syscall.SIGTERM))
		_ = engine.Wait()
	}
	check(t, host.Leave(t.Context(), id))
	if rules := host.command("iptables", "-S"); strings.Contains(rules, "cl-") || readSysctl(ipv4ForwardAll) != "1" || readSysctl("ipv4/conf/lan0/forwarding") != "1" {
		t.Errorf("forwarding was disabled for Docker Engine, or cluster rules remain:\n%s", rules)
	}
	host.flushRules()
	host.command("ip", "link", "del", "docker0")
}
