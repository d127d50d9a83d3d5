package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/internal/testhost/netlinktest"
)

var loopback4, loopback6 = netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()

func TestPublishedPortsReachAllocation(t *testing.T) {
	host := newTestHost(t)
	host.run()
	_, web := host.join(Port{Port: 8080, To: 80}, Port{Address: node4, Port: 9000, To: 80}, Port{Address: node6, Port: 9000, To: 80})
	_, other := host.join()
	host.serveName(web.Namespace, "web", 80)

	host.expect(host.client, node4, 8080, "web 192.0.2.2")
	host.expect(host.client, node6, 8080, "web 2001:db8::2")
	host.expect(host.client, node4, 9000, "web 192.0.2.2")
	host.expect(host.client, node6, 9000, "web 2001:db8::2")
	host.expect(hostNamespace, node4, 8080, "web 192.0.2.1")
	host.expect(hostNamespace, node6, 8080, "web 2001:db8::1")
	host.expect(hostNamespace, loopback4, 8080, "web "+Gateway)
	host.expect(hostNamespace, loopback6, 8080, "web 2001:db8::1")
	host.expect(hostNamespace, loopback4, 9000, "")

	for i, node := range []netip.Addr{node4, node6} {
		host.expect(other.Namespace, node, 8080, "web "+other.Addresses[i].String())
		host.expect(other.Namespace, web.Addresses[i], 80, "web "+other.Addresses[i].String())
	}
	host.expect(other.Namespace, gateway, 8080, "web "+other.Addresses[0].String())
	host.expect(web.Namespace, node4, 8080, "web 192.0.2.1") // hairpin through the node
	if got := host.query(web.Namespace, "tcp", node6, 8080); !strings.HasPrefix(got, "web ") {
		t.Errorf("through its own published port the allocation got %q, want its own response", got)
	}
}

func TestOutboundTrafficIsMasqueraded(t *testing.T) {
	host := newTestHost(t)
	_, made := host.join()
	host.serveName(host.client, "server", 80)
	host.expect(made.Namespace, client4, 80, "server 192.0.2.1")
	host.expect(made.Namespace, client6, 80, "server 2001:db8::1")
}

func TestOnlyPublishedPortsAreReachableExternally(t *testing.T) {
	host := newTestHost(t)
	_, made := host.join(Port{Port: 8080, To: 80})
	host.serveName(made.Namespace, "web", 80)
	host.serveName(made.Namespace, "secret", 81)
	host.command("nsenter", "--net="+host.client, "ip", "route", "add", "10.64.3.0/24", "via", node4.String())
	host.expect(host.client, node4, 8080, "web 192.0.2.2")
	host.expect(host.client, made.Addresses[0], 80, "")
	host.expect(host.client, made.Addresses[0], 81, "")
	host.expect(host.client, node4, 81, "")
}

// Forwarding for allocations must not connect the host's other networks to each other.
func TestHostDoesNotRouteBetweenOwnNetworks(t *testing.T) {
	host := newTestHost(t)
	far := filepath.Join(t.TempDir(), "far")
	check(t, ensureNamespace(far, nil))
	t.Cleanup(func() { check(t, removeNamespace(far)) })
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	check(t, err)
	defer h.Close()
	prefix := func(s string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(s)} }
	host.addVeth(h, "lan1", far, Interface, prefix("198.51.100.1/24"), prefix("198.51.100.2/24"))
	for namespace, nextHop := range map[string]string{host.client: node4.String(), far: "198.51.100.1"} {
		host.command("nsenter", "--net="+namespace, "ip", "route", "add", "default", "via", nextHop)
	}
	host.serveName(far, "far", 80)
	id, made := host.join(Port{Port: 8080, To: 80})
	host.serveName(made.Namespace, "web", 80)
	server := netip.MustParseAddr("198.51.100.2")
	host.expect(host.client, server, 80, "")
	host.expect(far, netip.MustParseAddr("198.51.100.1"), 8080, "web 198.51.100.2")
	host.expect(made.Namespace, server, 80, "far 198.51.100.1")

	check(t, writeSysctl(ipv4ForwardAll, "1")) // the operator enables routing
	host.mustReconcile()
	host.expect(host.client, server, 80, "far 192.0.2.2")
	check(t, host.Leave(t.Context(), id))
	host.expect(host.client, server, 80, "far 192.0.2.2")
}

// addTunnel returns a namespace that stands for another node, behind the tunnel at 10.64.4.2.
func (h *testHost) addTunnel() (far string) {
	h.Helper()
	far = filepath.Join(h.TempDir(), "far")
	check(h, ensureNamespace(far, nil))
	h.Cleanup(func() { check(h, removeNamespace(far)) })
	handle, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	check(h, err)
	h.Cleanup(handle.Close)
	h.addVeth(handle, "cl-tunnel", far, Interface, []netip.Prefix{netip.MustParsePrefix("10.64.3.1/32")}, []netip.Prefix{netip.MustParsePrefix("10.64.4.2/32")})
	h.command("ip", "link", "set", "cl-tunnel", "mtu", "1280")
	h.command("ip", "route", "add", "10.64.0.0/16", "dev", "cl-tunnel")
	h.command("nsenter", "--net="+far, "ip", "route", "add", "10.64.0.0/16", "via", "10.64.3.1", "dev", Interface, "onlink")
	return far
}

// All traffic passes through the tunnel, with its original source address and within the MTU.
func TestTunnelTrafficKeepsSourceAndFitsMTU(t *testing.T) {
	host := newTestHost(t)
	host.config.MTU = 1280
	host.reopen()
	far := host.addTunnel()
	_, made := host.join(Port{Port: 8080, To: 80})
	host.serveName(made.Namespace, "web", 80)
	host.serveName(far, "far", 80)
	own, other := made.Addresses[0], netip.MustParseAddr("10.64.4.2")
	host.expect(far, own, 80, "web 10.64.4.2")
	host.expect(made.Namespace, other, 80, "far "+own.String())

	numElements := host.dial(made.Namespace, "udp", other, 80)
	defer numElements.Close()
	check(t, numElements.SetDeadline(time.Now().Add(waitTimeout)))
	_, err := numElements.Write(make([]byte, 1400))
	check(t, err)
	if _, err := numElements.Read(make([]byte, 100)); err != nil {
		t.Errorf("the first datagram that is larger than the tunnel's packets: %v", err)
	}

	var listener net.Listener
	check(t, inNamespace(far, func() (err error) { listener, err = net.Listen("tcp", ":81"); return err }))
	defer listener.Close()
	c := host.mustDial(made.Namespace, "tcp", other, 81)
	defer c.Close()
	accepted, err := listener.Accept()
	check(t, err)
	defer accepted.Close()
	raw, err := accepted.(*net.TCPConn).SyscallConn()
	check(t, err)
	size := 0
	check(t, raw.Control(func(fd uintptr) { size, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG) }))
	if check(t, err); size > 1240 {
		t.Errorf("segment size = %d, want at most 1240", size)
	}
}

// hostState returns all host state that networks could change.
func (h *testHost) hostState() string {
	settings, _ := filepath.Glob("/proc/sys/net/ipv[46]/conf/*/*")
	var all strings.Builder
	for _, path := range settings {
		text, _ := os.ReadFile(path)
		fmt.Fprintf(&all, "%s=%s", path, text)
	}
	entries, _ := os.ReadDir(h.config.Dir)
	for _, e := range entries {
		fmt.Fprintln(&all, "file", e.Name())
	}
	all.WriteString(h.command("ip", "-br", "link") + h.command("ip", "route", "show", "table", "all") + h.dumpRules() + h.command("ss", "-Hlntu"))
	return all.String()
}

func TestLeaveRestoresHostState(t *testing.T) {
	host := newTestHost(t)
	host.run()
	before := host.hostState()
	if _, err := os.Stat(host.config.Dir); err == nil {
		t.Error("the state directory exists before the first network")
	}
	var all []cluster.ID
	for range 3 {
		id, _ := host.join(Port{Port: 8000 + uint16(host.next), To: 80})
		all = append(all, id)
	}
	for _, id := range all {
		check(t, host.Leave(t.Context(), id))
		check(t, host.Leave(t.Context(), id))
	}
	host.waitForState(before)
}

// waitForState waits until the host is in the given state. The kernel removes interfaces
// asynchronously.
func (h *testHost) waitForState(before string) {
	h.Helper()
	var after string
	for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); <-time.After(10 * time.Millisecond) {
		if after = h.hostState(); after == before {
			return
		}
	}
	was, is := strings.Split(before, "\n"), strings.Split(after, "\n")
	for _, line := range was {
		if !slices.Contains(is, line) {
			h.Error("missing:", line)
		}
	}
	for _, line := range is {
		if !slices.Contains(was, line) {
			h.Error("left over:", line)
		}
	}
}

func TestAddressSurvivesAgentRestart(t *testing.T) {
	host := newTestHost(t)
	id, made := host.join(Port{Port: 8080, To: 80})
	host.serveName(made.Namespace, "web", 80)
	c := host.dial(host.client, "udp", node4, 8080)
	defer c.Close()
	if got := awaitResponse(c); got != "web 192.0.2.2" {
		t.Fatalf("response = %q, want \"web 192.0.2.2\"", got)
	}
	host.reopen() // simulate an agent restart
	host.join()   // another allocation joins first
	again, err := host.Join(t.Context(), Spec{Alloc: id, Ports: []Port{{Port: 8081, To: 80}}})
	check(t, err)
	if !slices.Equal(again.Addresses, made.Addresses) || again.Namespace != made.Namespace {
		t.Errorf("the network changed from %v to %v", made, again)
	}
	host.expect(host.client, node4, 8081, "web 192.0.2.2")
	host.expect(host.client, node4, 8080, "")
}

func TestModeNoneHasOnlyLoopback(t *testing.T) {
	host := newTestHost(t)
	host.Networks.prefixes, host.Networks.assigned = nil, make(chan struct{}) // mode none needs no subnet
	id := host.nextAllocID()
	made, err := host.Join(t.Context(), Spec{Alloc: id, Closed: true, Ports: []Port{{Port: 8080, To: 80}}})
	check(t, err)
	if len(made.Addresses) > 0 {
		t.Errorf("addresses = %v, want none", made.Addresses)
	}
	host.serveName(made.Namespace, "alone", 80)
	host.expect(made.Namespace, loopback4, 80, "alone 127.0.0.1")
	host.expect(made.Namespace, node4, 80, "")
	host.expect(host.client, node4, 8080, "")
	check(t, host.Leave(t.Context(), id))
}

func TestJoinWaitsForSubnet(t *testing.T) {
	host := newTestHost(t)
	n, err := Open(Config{Dir: filepath.Join(t.TempDir(), "networks")})
	check(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := n.Join(ctx, Spec{Alloc: host.nextAllocID()}); err == nil || !strings.Contains(err.Error(), "no server has assigned a subnet to this node") {
		t.Errorf("error = %v, want one about the missing subnet", err)
	}
	go n.Assign(subnet)
	id := host.nextAllocID()
	_, err = n.Join(t.Context(), Spec{Alloc: id})
	check(t, err)
	check(t, n.Leave(t.Context(), id))
}

// A namespace that was removed from under an allocation is recreated with the same addresses.
func TestRemovedNamespaceIsRecreated(t *testing.T) {
	host := newTestHost(t)
	id := host.nextAllocID()
	var first Network
	for i := range 2 {
		if i > 0 {
			check(t, removeNamespace(first.Namespace))
		}
		made, err := host.Join(t.Context(), Spec{Alloc: id, Ports: []Port{{Port: 8080, To: 80}}})
		check(t, err)
		if i == 0 {
			first = made
		} else if !slices.Equal(made.Addresses, first.Addresses) {
			t.Errorf("the addresses changed from %v to %v", first.Addresses, made.Addresses)
		}
		host.serveName(made.Namespace, fmt.Sprint("web", i), 80)
		host.expect(host.client, node4, 8080, fmt.Sprintf("web%d 192.0.2.2", i))
	}
	check(t, host.Leave(t.Context(), id)) // the veth disappears with the namespace's last user; see TestRecoversFromKill
}

// A port moves to the next allocation while the previous one stops, even for clients that keep
// sending.
func TestPortMovesToNextAllocation(t *testing.T) {
	host := newTestHost(t)
	host.run()
	early := host.dial(host.client, "udp", node4, 8080)
	defer early.Close()
	if got := tryResponse(early); got != "" {
		t.Errorf("response without an allocation = %q, want none", got)
	}
	clients := map[string]net.Conn{"early": early, "from outside": host.dial(host.client, "udp", node4, 8080), "by loopback": host.dial(hostNamespace, "udp", loopback4, 8080)}
	var last cluster.ID
	for _, name := range []string{"blue", "green", "red"} {
		id, made := host.join(Port{Port: 8080, To: 80})
		host.serveName(made.Namespace, name, 80)
		for sender, c := range clients {
			got := ""
			for deadline := time.Now().Add(waitTimeout); !strings.HasPrefix(got, name+" ") && time.Now().Before(deadline); {
				got = tryResponse(c)
			}
			if !strings.HasPrefix(got, name+" ") {
				t.Errorf("%s: response = %q, want one from %s", sender, got, name)
			}
		}
		if !last.IsZero() {
			check(t, host.Leave(t.Context(), last))
		}
		host.expect(host.client, node4, 8080, name+" 192.0.2.2")
		last = id
	}
}

// A client that keeps sending reaches the new allocation once conntrack is accessible again.
func TestFailedConntrackFlushIsRetried(t *testing.T) {
	host := newTestHost(t)
	var c net.Conn
	for _, name := range []string{"blue", "green"} {
		_, made := host.join(Port{Port: 8080, To: 80})
		host.serveName(made.Namespace, name, 80)
		if c == nil {
			c = host.dial(host.client, "udp", node4, 8080)
			defer c.Close()
		} else {
			withNetfilterError(t, unix.ENOBUFS, func() {
				if again, err := host.flushStaleFlows(); err == nil || again == 0 {
					t.Errorf("error %v, retry after %v; want an error and a retry", err, again)
				}
			})
		}
		_, err := host.flushStaleFlows()
		check(t, err)
		got := ""
		host.eventually("an answer", func() bool { got = tryResponse(c); return got != "" })
		if !strings.HasPrefix(got, name+" ") {
			t.Errorf("response = %q, want one from %s", got, name)
		}
	}
}

func TestJoinFailsIfPortInUse(t *testing.T) {
	host := newTestHost(t)
	before := host.hostState()
	for _, port := range []Port{{Port: 8080, To: 80}, {Address: node4, Port: 8080, To: 80}, {Address: node6, Port: 8080, To: 80}} {
		at := ":8080"
		if port.Address.IsValid() {
			at = netip.AddrPortFrom(port.Address, 8080).String()
		}
		l, err := net.Listen("tcp", at)
		check(t, err)
		_, err = host.Join(t.Context(), Spec{Alloc: host.nextAllocID(), Ports: []Port{port}})
		if err == nil || !strings.Contains(err.Error(), "8080") || !strings.Contains(err.Error(), "in use") {
			t.Errorf("address %v: error = %v, want \"8080 in use\"", port.Address, err)
		}
		l.Close()
	}
	other := exec.Command("sleep", "1000") // holds a wildcard listener like sshd, which keeps its other addresses
	l, err := net.Listen("tcp", ":8080")
	check(t, err)
	_, err = host.Join(t.Context(), Spec{Alloc: host.nextAllocID(), Ports: []Port{{Address: node4, Port: 8080, To: 80}}})
	if err == nil {
		t.Error("an allocation published a port that the agent uses")
	}
	socket, err := l.(*net.TCPListener).File()
	check(t, err)
	other.ExtraFiles = []*os.File{socket}
	check(t, other.Start())
	end := sync.OnceFunc(func() {
		check(t, other.Process.Kill())
		_ = other.Wait() // it was killed
	})
	t.Cleanup(end)
	check(t, errors.Join(socket.Close(), l.Close()))
	id, _ := host.join(Port{Address: node4, Port: 8080, To: 80})
	check(t, host.Leave(t.Context(), id))
	end()
	check(t, os.Remove(host.config.Dir))
	host.waitForState(before)
}

// A client that never disconnects learns that the allocation is gone, and does not block agent
// shutdown.
func TestLeaveClosesIdleProxyConnections(t *testing.T) {
	host := newTestHost(t)
	stop := host.run()
	id, made := host.join(Port{Port: 8080, To: 80})
	var listener net.Listener
	check(t, inNamespace(made.Namespace, func() (err error) { listener, err = net.Listen("tcp", ":80"); return err }))
	defer listener.Close()
	c := host.connect(hostNamespace, "tcp", loopback4, 8080)
	defer c.Close()
	accepted, err := listener.Accept()
	check(t, err)
	check(t, accepted.(*net.TCPConn).SetLinger(0)) // otherwise its unacknowledged FIN would keep the namespace for minutes
	defer accepted.Close()
	check(t, host.Leave(t.Context(), id))
	check(t, c.SetReadDeadline(time.Now().Add(waitTimeout)))
	if _, err := c.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("read error = %v, want a closed connection", err)
	}
	stop()
}

// Without nftables, published ports and local allocations stay reachable, and the limitation is
// reported.
func TestPortsWorkWithoutNftables(t *testing.T) {
	host := newTestHost(t)
	host.run()
	host.nftablesErr = unix.EOPNOTSUPP
	id, web := host.join(Port{Port: 8080, To: 80}, Port{Address: node4, Port: 9000, To: 80})
	_, other := host.join()
	host.serveName(web.Namespace, "web", 80)
	host.expect(host.client, node4, 8080, "web "+Gateway)
	host.expect(host.client, node4, 9000, "web "+Gateway)
	host.expect(hostNamespace, loopback4, 8080, "web "+Gateway)
	host.expect(other.Namespace, node4, 8080, "web "+Gateway)
	host.expect(other.Namespace, web.Addresses[0], 80, "web "+other.Addresses[0].String())
	if got := host.query(host.client, "tcp", node6, 8080); !strings.HasPrefix(got, "web ") {
		t.Errorf("response over IPv6 = %q, want one from web", got)
	}
	if rules := host.dumpRules(); rules != "" {
		t.Errorf("nftables rules = %s, want none", rules)
	}
	check(t, host.Leave(t.Context(), id))
	host.expect(host.client, node4, 8080, "")
}

// Without nftables, Leave leaves no iptables-legacy rules, and no work for an agent that starts
// after a reboot.
func TestLeaveCleansUpWithoutNftables(t *testing.T) {
	testhost.NeedsNamespaces(t)
	const x = "iptables-legacy"
	if out, err := exec.Command(x, "-S").CombinedOutput(); err != nil {
		t.Skipf("%s: %v: %s", x, err, out)
	}
	host := newTestHost(t)
	host.command(x, "-w", "60", "-P", "FORWARD", "DROP")
	t.Cleanup(func() { host.command("sh", "-ec", x+" -w 60 -P FORWARD ACCEPT; "+x+" -w 60 -F") })
	before, rules := host.hostState(), host.command(x, "-w", "60", "-S")
	withNetfilterError(t, unix.EPROTONOSUPPORT, func() {
		id, _ := host.join(Port{Port: 8080, To: 80})
		if during := host.command(x, "-w", "60", "-S"); during == rules || host.nftablesErr == nil {
			t.Errorf("nftables error = %v; want an error, and new iptables rules in\n%s", host.nftablesErr, during)
		}
		check(t, host.Leave(t.Context(), id))
		if after := host.command(x, "-w", "60", "-S"); after != rules {
			t.Errorf("the rules changed from\n%sto\n%s", rules, after)
		}
		check(t, saveJSON(host.statePath(sysctlsFile), []sysctl{}))
		host.reopen()
		host.mustReconcile()
	})
	check(t, os.Remove(host.config.Dir))
	host.waitForState(before)
}

// withNetfilterError runs f on a thread on which opening a netfilter socket fails with the given
// error.
func withNetfilterError(t *testing.T, reason unix.Errno, f func()) {
	check(t, netlinktest.Deny(netlinktest.Netfilter, reason, func() error { f(); return nil }))
}
