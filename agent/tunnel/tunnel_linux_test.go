package tunnel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/lan"
	"github.com/cluster/cluster/internal/files/atomicfile"
)

func TestAllocationsConnectAcrossNodes(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, "a", "b", "c")
	a, b, c := tc.nodes[0], tc.nodes[1], tc.nodes[2]
	for _, v6 := range []bool{false, true} {
		at := b.addAllocation(5, v6)
		took := eventually(t, "an answer from "+at, time.Minute, func() bool { _, err := a.reaches(at, "hello"); return err == nil })
		t.Logf("first response from %s after %v", at, took)
		var from netip.Addr
		eventually(t, "a response to the third node", time.Minute, func() bool {
			var err error
			from, err = c.reaches(at, "hello")
			return err == nil
		})
		if !c.config.Subnet.IPv4.Contains(from) && !c.config.Subnet.IPv6.Contains(from) {
			t.Errorf("source address = %v, want one in the third node's subnet", from)
		}
	}
	for _, pid := range a.Processes() {
		environ, _ := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if _, rest, found := strings.Cut(string(status), "VmRSS:"); err == nil && found && bytes.Contains(environ, []byte(roleEnv+"=serve")) {
			line, _, _ := strings.Cut(rest, "\n")
			t.Logf("the tunnel process uses %s of memory", strings.TrimSpace(line))
		}
	}
	state := a.command("state")
	if !state.There || state.Problem != "" || len(state.Peers) != 2 || state.Peers[0].Name != "b" || !state.Peers[0].Alive(time.Now()) || state.Peers[0].Received == 0 {
		t.Errorf("state = %+v, want 2 peers and traffic from b", state)
	}
	// Connecting a UDP socket sends nothing, so its error comes from the routing table, not from a
	// timeout of address resolution.
	for _, protocol := range []string{"udp", "tcp"} {
		conn, err := a.DialContext(t.Context(), protocol, "10.130.77.5:80")
		if err == nil {
			conn.Close()
		}
		if err == nil || !strings.Contains(err.Error(), "no route to host") {
			t.Fatalf("%s to an address that no node has: %v, want \"no route to host\"", protocol, err)
		}
	}
	if state = a.command("unused"); state.Subnet != (cluster.Subnet{}) {
		t.Errorf("unused: %+v, want no subnet", state)
	}
	eventually(t, "the tunnel to be removed", time.Minute, func() bool { return !a.command("state").There })
	eventually(t, "the removal of its firewall rules", time.Minute, func() bool {
		out, err := a.Command(t.Context(), "nft", "list", "tables").Output()
		return err == nil && len(out) == 0
	})
	for _, args := range []string{"rule", "-6 rule", "route show table all", "-6 route show table all", "link"} {
		out, err := a.Command(t.Context(), "ip", strings.Fields(args)...).Output()
		if err != nil || strings.Contains(string(out), "4649") || strings.Contains(string(out), "tunnel0") || strings.Contains(string(out), "10.130.") || strings.Contains(string(out), "fd01:") {
			t.Errorf("`ip %s` still shows the tunnel: %s %v", args, out, err)
		}
	}
}

func TestTrafficBetweenNodesIsEncrypted(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, "a", "b")
	a, b := tc.nodes[0], tc.nodes[1]
	at := b.addAllocation(5, false)
	// Until the agent has set up the tunnel, the address is routed to the LAN, and a connection
	// attempt would put it into an ARP request. Connecting a UDP socket sends nothing.
	eventually(t, "a route through the tunnel", time.Minute, func() bool {
		conn, err := a.DialContext(t.Context(), "udp", at)
		if err != nil {
			return false
		}
		defer conn.Close()
		return a.config.Subnet.IPv4.Contains(conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap())
	})
	frames := a.capture()
	const text = "a secret that nobody may read"
	eventually(t, "an answer", time.Minute, func() bool { _, err := a.reaches(at, text); return err == nil })
	packets, inside := 0, 0
	for _, frame := range frames() {
		if bytes.Contains(frame, []byte(text)) || bytes.Contains(frame, []byte{10, 130, 2, 5}) {
			inside++
			t.Logf("unencrypted frame: %x", frame)
		}
		if len(frame) > 42 && frame[23] == 17 && int(frame[36])<<8|int(frame[37]) == 4649 {
			packets++
		}
	}
	if packets < 5 || inside > 0 {
		t.Errorf("%d tunnel packets, %d with plain text; want at least 5 and none", packets, inside)
	}
}

// An open connection survives a killed agent, and stalls only briefly when the userspace process is
// killed.
func TestTunnelSurvivesAgentAndProcessKill(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, "a", "b")
	a, b := tc.nodes[0], tc.nodes[1]
	at := b.addAllocation(5, false)
	eventually(t, "an answer", time.Minute, func() bool { _, err := a.reaches(at, "hello"); return err == nil })
	conn, err := a.DialContext(t.Context(), "tcp", at)
	check(t, err)
	defer conn.Close()
	check(t, checkEcho(conn, "before", time.Minute))

	a.kill()
	check(t, checkEcho(conn, "without an agent", time.Minute))
	a.start()
	tc.publishMembers()
	check(t, checkEcho(conn, "with the next agent", time.Minute))
	if state := a.command("state"); len(state.Peers) != 1 || state.Peers[0].Heard.IsZero() {
		t.Errorf("state after an agent restart = %+v, want one connected peer", state)
	}

	if os.Getenv("CLUSTER_TEST_KERNEL_ENCRYPTS") != "" && !a.command("state").Kernel {
		t.Fatal("the userspace tunnel runs although the kernel has WireGuard")
	}
	if a.command("state").Kernel {
		return // there is no userspace process
	}
	killed := 0
	for _, pid := range a.Processes() {
		line, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
		if err == nil && bytes.Contains(line, []byte(roleEnv+"=serve")) {
			check(t, syscall.Kill(pid, syscall.SIGKILL))
			killed++
		}
	}
	start := time.Now()
	if killed != 1 {
		t.Fatalf("%d tunnel processes, want 1", killed)
	}
	check(t, checkEcho(conn, "with the next process", time.Minute))
	t.Logf("the connection stalled for %v", time.Since(start))
}

// Routing for a previous port must not block nodes that join later, nor be left behind.
func TestPortChangeRemovesOldRouting(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, "a", "b")
	a, b := tc.nodes[0], tc.nodes[1]
	at := b.addAllocation(5, false)
	eventually(t, "an answer", time.Minute, func() bool { _, err := a.reaches(at, "hello"); return err == nil })
	a.kill()
	a.config.Port = 5649
	a.start()
	later := tc.add("c").addAllocation(5, false)
	tc.publishMembers()
	for _, at := range []string{at, later} {
		eventually(t, "an answer from "+at, time.Minute, func() bool { _, err := a.reaches(at, "hello"); return err == nil })
	}
	a.command("unused")
	eventually(t, "the tunnel to be removed", time.Minute, func() bool { return !a.command("state").There })
	for _, args := range []string{"rule", "-6 rule", "route show table all", "-6 route show table all"} {
		out, err := a.Command(t.Context(), "ip", strings.Fields(args)...).Output()
		if err != nil || strings.Contains(string(out), "10.130.") || strings.Contains(string(out), "fd01:") {
			t.Errorf("`ip %s` still shows the old routing: %s %v", args, out, err)
		}
	}
}

// Failing to save the routing table number is not fatal.
func TestFullDiskDoesNotBlockRouting(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	check(t, os.MkdirAll(filepath.Join(dir, tableFile+atomicfile.TempSuffix, "full"), 0o700))
	tunnel := New(Config{Dir: dir, Port: 4649})
	check(t, tunnel.removeOldTable())
	if loadTableNumber(dir) != 0 {
		t.Error("the file was written, so the test proves nothing")
	}
}

func TestFailedProcessStartIsRetried(t *testing.T) {
	t.Parallel()
	machine, err := lan.New(t, lan.Config{}).Machine("a")
	check(t, err)
	inKernel := machine.Command(t.Context(), "sh", "-c", "ip link add probe type wireguard && ip link del probe").Run() == nil
	check(t, machine.Do(func() error {
		if found, err := DryRun(); err != nil || found != inKernel {
			return fmt.Errorf("DryRun returned %t, %v; want %t", found, err, inKernel)
		}
		return nil
	}))
	if inKernel {
		t.Skip("needs a kernel without WireGuard")
	}
	within := rangeOf("10.130.0.0/16", "fd01::/48")
	other := cluster.Tunnel{Subnet: cluster.Subnet{AddressRange: rangeOf("10.130.2.0/24", "fd01:0:0:2::/64"), Range: within, Given: 2}, Key: cluster.TunnelKey{2}, Port: 4649}
	members := []cluster.Member{{State: cluster.MemberAlive, Record: cluster.Record{Node: cluster.ID{2}, Name: "b", Address: netip.MustParseAddr("10.77.0.2"), Tunnel: &other}}}
	tries := make(chan struct{})
	tunnel := New(Config{Self: cluster.ID{1}, Dir: t.TempDir(), Link: "tunnel0", Port: 4649,
		Members: func() []cluster.Member { return members },
		Changed: func() <-chan struct{} { return nil },
		Start: func(ctx context.Context, _ []string) error {
			select {
			case tries <- struct{}{}:
			case <-ctx.Done():
			}
			return errors.New("no more processes")
		}})
	check(t, tunnel.SetSubnet(cluster.Subnet{AddressRange: rangeOf("10.130.1.0/24", "fd01:0:0:1::/64"), Range: within, Given: 1}))
	ctx, end := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- machine.Do(func() error { return tunnel.Run(ctx) }) }()
	<-tries
	<-tries
	if state, err := tunnel.State(); err != nil || !strings.Contains(state.Problem, "no more processes") {
		t.Errorf("state = %+v, %v; want the start error", state, err)
	}
	end()
	check(t, <-ended)
}

// A LAN that overlaps another node's subnet takes precedence. A VPN's split default route does not.
func TestHostNetworkTakesPrecedence(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, "a", "b", "c")
	a, b, c := tc.nodes[0], tc.nodes[1], tc.nodes[2]
	if out, err := a.Command(t.Context(), "ip", "route", "add", "0.0.0.0/1", "dev", "eth0").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	inB, inC := b.addAllocation(5, false), c.addAllocation(5, false)
	for _, at := range []string{inB, inC} {
		eventually(t, "an answer", time.Minute, func() bool { _, err := a.reaches(at, "hello"); return err == nil })
	}
	for n, address := range map[*node]string{a: "10.130.2.77/24", c: "10.130.2.78/24"} {
		if out, err := n.Command(t.Context(), "ip", "addr", "add", address, "dev", "eth0").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	neighbour := c.serveEcho(netip.MustParseAddr("10.130.2.78"))
	tc.publishMembers() // triggers a reconcile
	eventually(t, "the overlap to be reported", time.Minute, func() bool {
		state := a.command("state")
		return slices.Equal(state.InTheWay, []netip.Prefix{netip.MustParsePrefix("10.130.2.0/24")}) && state.Problem == ""
	})
	if from, err := a.reachesWithin(neighbour, "hello", time.Minute); err != nil || from != netip.MustParseAddr("10.130.2.77") {
		t.Errorf("source address for a LAN host = %v, %v; want 10.130.2.77", from, err)
	}
	if from, err := a.reachesWithin(inC, "hello", time.Minute); err != nil || !a.config.Subnet.IPv4.Contains(from) {
		t.Errorf("source address for an allocation outside the overlap = %v, %v; want an overlay address", from, err)
	}
}
