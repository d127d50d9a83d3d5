package network

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/testhost"
)

// TestMain runs all tests in their own network namespace, so the host is not changed.
func TestMain(m *testing.M) {
	const mark = "CLUSTER_TEST_APART"
	flag.Parse()
	if testing.Short() || os.Getenv(mark) != "" || testhost.CheckNamespaces() != nil {
		os.Exit(m.Run())
	}
	again := exec.Command("/proc/self/exe", os.Args[1:]...)
	again.Env = append(os.Environ(), mark+"=1")
	again.Stdin, again.Stdout, again.Stderr = os.Stdin, os.Stdout, os.Stderr
	again.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if err := again.Run(); err != nil {
		if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
			os.Exit(exit.ExitCode())
		}
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var ranges = []netip.Prefix{netip.MustParsePrefix("10.64.3.0/24"), netip.MustParsePrefix("fd64:0:0:3::/64")}

// subnet is the node's subnet, made of ranges.
var subnet = cluster.Subnet{AddressRange: cluster.AddressRange{IPv4: ranges[0], IPv6: ranges[1]},
	Range: cluster.AddressRange{IPv4: netip.MustParsePrefix("10.64.0.0/16"), IPv6: netip.MustParsePrefix("fd64::/48")}}

// The LAN addresses of the host and of a client.
var (
	node4, node6     = netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")
	client4, client6 = netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("2001:db8::2")
)

// testHost is a host on a LAN with one client.
type testHost struct {
	testing.TB
	*Networks
	config Config
	client string // path of the client's namespace
	next   byte   // counter for allocation IDs
}

// newTestHost returns a host with pristine interfaces and sysctls, and an assigned subnet.
func newTestHost(t testing.TB) *testHost {
	t.Helper()
	testhost.NeedsNamespaces(t)
	host := &testHost{TB: t, config: Config{Dir: filepath.Join(t.TempDir(), "networks"), Tunnel: "cl-tunnel"}}
	if testing.Verbose() {
		host.config.Log = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	h, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	check(t, err)
	t.Cleanup(h.Close)
	check(t, loopbackUp(h))
	for { // wait for the kernel to remove the previous test's interfaces
		links, err := h.LinkList()
		check(t, err)
		if len(links) == 1 {
			break
		}
		<-time.After(time.Millisecond)
	}
	host.flushRules()
	for path, value := range map[string]string{"ipv4/ip_forward": "0", "ipv6/conf/all/forwarding": "0", "ipv4/conf/all/rp_filter": "1"} {
		check(t, writeSysctl(path, value))
	}
	host.client = filepath.Join(t.TempDir(), "client")
	check(t, ensureNamespace(host.client, nil))
	t.Cleanup(func() { check(t, removeNamespace(host.client)) })
	host.addVeth(h, "lan0", host.client, Interface, []netip.Prefix{netip.PrefixFrom(node4, 24), netip.PrefixFrom(node6, 64)},
		[]netip.Prefix{netip.PrefixFrom(client4, 24), netip.PrefixFrom(client6, 64)})
	host.reopen()
	t.Cleanup(func() { host.Known(func(cluster.ID) bool { return false }) })
	if _, isTest := t.(*testing.T); isTest {
		t.Cleanup(host.checkRulesetLoads)
	}
	return host
}

// addVeth connects the host to another namespace.
func (h *testHost) addVeth(handle *netlink.Handle, name, to, there string, own, others []netip.Prefix) {
	h.Helper()
	file, err := os.Open(to)
	check(h, err)
	defer file.Close()
	pair := &netlink.Veth{LinkAttrs: netlink.NewLinkAttrs(), PeerName: there, PeerNamespace: netlink.NsFd(file.Fd())}
	pair.Name = name
	check(h, handle.LinkAdd(pair))
	h.Cleanup(func() { check(h, removeLink(handle, name)) })
	link, err := handle.LinkByName(name)
	check(h, err)
	check(h, errors.Join(handle.LinkSetIP6AddrGenMode(link, nl.IN6_ADDR_GEN_MODE_NONE), handle.LinkSetUp(link)))
	check(h, inNamespace(to, func() error {
		handle, err := netlink.NewHandle(unix.NETLINK_ROUTE)
		if err != nil {
			return err
		}
		defer handle.Close()
		return errors.Join(loopbackUp(handle), configureLink(handle, there, others))
	}))
	check(h, waitLinkUp(handle, link))
	check(h, configureLink(handle, name, own))
}

func configureLink(h *netlink.Handle, name string, own []netip.Prefix) error {
	link, err := h.LinkByName(name)
	if err != nil {
		return err
	}
	if err := errors.Join(h.LinkSetIP6AddrGenMode(link, nl.IN6_ADDR_GEN_MODE_NONE), h.LinkSetUp(link)); err != nil {
		return err
	}
	neighbour := netip.PrefixFrom(nthAddr(netip.MustParsePrefix("fe80::/64"), uint32(own[0].Addr().As16()[15])), 64)
	for _, p := range append(own, neighbour) { // IPv6 needs the link-local address
		if err := addAddress(h, link, p.Addr(), p.Bits(), netlink.SCOPE_UNIVERSE); err != nil {
			return err
		}
		if p.Addr().Is6() {
			if err := waitAddrReady(h, link, p.Addr()); err != nil {
				return err
			}
		}
	}
	return nil
}

// reopen simulates an agent restart.
func (h *testHost) reopen() {
	h.Helper()
	if h.Networks != nil {
		h.closeSockets()
	}
	n, err := Open(h.config)
	check(h, err)
	n.Assign(subnet)
	h.Networks = n
}

// run runs the networks until the returned function is called, or the test ends.
func (h *testHost) run() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func(n *Networks) { done <- n.Run(ctx) }(h.Networks)
	stopped := false
	stop = func() {
		if !stopped {
			stopped = true
			cancel()
			check(h, <-done)
		}
	}
	h.Cleanup(stop)
	return stop
}

// mustReconcile reconciles once, as Run does.
func (h *testHost) mustReconcile() {
	h.Helper()
	_, err := h.reconcile()
	check(h, err)
}

// eventually waits until f returns true.
func (h *testHost) eventually(what string, f func() bool) {
	h.Helper()
	for deadline := time.Now().Add(waitTimeout); !f(); <-time.After(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			h.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (h *testHost) nextAllocID() cluster.ID {
	h.next++
	return cluster.ID{0: h.next, 15: 0xff}
}

// join creates a network for a new allocation.
func (h *testHost) join(ports ...Port) (cluster.ID, Network) {
	h.Helper()
	id := h.nextAllocID()
	made, err := h.Join(context.Background(), Spec{Alloc: id, Ports: ports})
	check(h, err)
	return id, made
}

// serveName serves a TCP and UDP port in the namespace until the test ends. It responds with name
// and the client's address.
func (h *testHost) serveName(namespace, name string, port uint16) {
	h.Helper()
	var tcp net.Listener
	var udp net.PacketConn
	check(h, inNamespace(namespace, func() (err error) {
		if tcp, err = net.Listen("tcp", fmt.Sprintf(":%d", port)); err == nil {
			udp, err = net.ListenPacket("udp", fmt.Sprintf(":%d", port))
		}
		return err
	}))
	h.Cleanup(func() { tcp.Close(); udp.Close() })
	go func() {
		for {
			c, err := tcp.Accept()
			if err != nil {
				return
			}
			fmt.Fprint(c, name, " ", addrOf(c.RemoteAddr()))
			c.Close()
		}
	}()
	go func() {
		buffer := make([]byte, 100)
		for {
			_, from, err := udp.ReadFrom(buffer)
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err == nil {
				_, _ = udp.WriteTo(fmt.Append(nil, name, " ", addrOf(from)), from)
			}
		}
	}()
}

func addrOf(a net.Addr) netip.Addr { return netip.MustParseAddrPort(a.String()).Addr().Unmap() }

const hostNamespace = "/proc/self/ns/net"

const (
	// waitTimeout limits the wait for something that must happen. It is generous because the host
	// may be overloaded.
	waitTimeout = time.Minute
	// pollTimeout limits one attempt while polling, and the wait for something that must not happen.
	pollTimeout = 300 * time.Millisecond
)

// tryQuery returns the port's response to a client in the namespace, or "" if none arrives within
// pollTimeout. Use query where a response is required.
func (h *testHost) tryQuery(namespace, protocol string, address netip.Addr, port uint16) string {
	h.Helper()
	c := h.dial(namespace, protocol, address, port)
	if c == nil {
		return ""
	}
	defer c.Close()
	return tryResponse(c)
}

// query is like tryQuery for a port that must respond to the first attempt, however long that
// takes.
func (h *testHost) query(namespace, protocol string, address netip.Addr, port uint16) string {
	h.Helper()
	c := h.mustDial(namespace, protocol, address, port)
	defer c.Close()
	return awaitResponse(c)
}

// connect retries dial until it succeeds.
func (h *testHost) connect(namespace, protocol string, address netip.Addr, port uint16) (c net.Conn) {
	h.Helper()
	h.eventually("a connection", func() bool { c = h.dial(namespace, protocol, address, port); return c != nil })
	return c
}

// dial returns nil if no connection is established within pollTimeout.
func (h *testHost) dial(namespace, protocol string, address netip.Addr, port uint16) net.Conn {
	c, _ := dialWithin(namespace, protocol, netip.AddrPortFrom(address, port), pollTimeout)
	return c
}

// mustDial is dial for a port that must accept the first attempt.
func (h *testHost) mustDial(namespace, protocol string, address netip.Addr, port uint16) net.Conn {
	h.Helper()
	c, err := dialWithin(namespace, protocol, netip.AddrPortFrom(address, port), waitTimeout)
	check(h, err)
	return c
}

func dialWithin(namespace, protocol string, to netip.AddrPort, timeout time.Duration) (c net.Conn, err error) {
	err = inNamespace(namespace, func() (err error) {
		c, err = (&net.Dialer{Timeout: timeout, FallbackDelay: -1}).Dial(protocol, to.String())
		return err
	})
	return c, err
}

// tryResponse returns the peer's response, or "" if none arrives within pollTimeout.
func tryResponse(c net.Conn) string { return responseWithin(c, pollTimeout) }

// awaitResponse is like tryResponse for a peer that must respond.
func awaitResponse(c net.Conn) string { return responseWithin(c, waitTimeout) }

func responseWithin(c net.Conn, timeout time.Duration) string {
	_ = c.SetDeadline(time.Now().Add(timeout))
	if _, is := c.(*net.UDPConn); is {
		_, _ = c.Write([]byte("?"))
		buffer := make([]byte, 100)
		n, _ := c.Read(buffer)
		return string(buffer[:n])
	}
	text, _ := io.ReadAll(c)
	return string(text)
}

// expect checks the response over both TCP and UDP.
func (h *testHost) expect(from string, address netip.Addr, port uint16, want string) {
	h.Helper()
	for _, protocol := range []string{"tcp", "udp"} {
		got := h.tryQuery(from, protocol, address, port)
		for end := time.Now().Add(waitTimeout); got == "" && want != "" && time.Now().Before(end); { // on a busy host, the link may not be up for the first packet
			got = h.tryQuery(from, protocol, address, port)
		}
		if got != want {
			h.Errorf("%s:%d by %s answers %q, want %q", address, port, protocol, got, want)
		}
	}
}

// dumpRules returns all tables, chains and rules of the host as text.
func (h *testHost) dumpRules() string {
	h.Helper()
	conn, err := nftables.New()
	check(h, err)
	chains, err := conn.ListChains()
	check(h, err)
	var all []string
	for _, c := range chains {
		rules, err := conn.GetRules(c.Table, c)
		check(h, err)
		all = append(all, fmt.Sprintf("table %s chain %s: %d rules", c.Table.Name, c.Name, len(rules)))
	}
	tables, err := conn.ListTables()
	check(h, err)
	for _, t := range tables {
		sets, err := conn.GetSets(t)
		check(h, err)
		all = append(all, fmt.Sprintf("table %s: %d sets", t.Name, len(sets)))
	}
	slices.Sort(all)
	return strings.Join(append(all, ""), "\n")
}

// flushRules removes all firewall rules, as some firewalls do when they start.
func (h *testHost) flushRules() {
	h.Helper()
	conn, err := nftables.New()
	check(h, err)
	conn.FlushRuleset()
	check(h, conn.Flush())
}

// command runs a program on the host and returns its output.
func (h *testHost) command(program string, args ...string) string {
	h.Helper()
	out, err := exec.Command(program, args...).CombinedOutput()
	if err != nil {
		h.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
	return string(out)
}

var inNamespace = InNamespace
