package tunnel

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/lan"
)

// roleEnv selects the role of a re-executed test binary: an agent or the userspace WireGuard
// process.
const roleEnv = "CLUSTER_TUNNEL_TEST"

func TestMain(m *testing.M) {
	switch os.Getenv(roleEnv) {
	case "agent":
		if err := runTestAgent(os.Args[1]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	case "serve":
		if err := Serve(context.Background(), os.Args[1], os.Args[2]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	default:
		os.Exit(m.Run())
	}
}

// agentConfig configures a test agent.
type agentConfig struct {
	Self      cluster.ID
	Dir       string
	Subnet    cluster.Subnet
	Port      uint16
	Members   string        // path of a file that lists all members
	KeyLife   time.Duration // 0 for the default
	NoPolling bool          // reconcile only after a change
	Replicas  bool          // the node has volume replicas
}

// runTestAgent runs a tunnel as an agent would. It prints its record, and then one line of state
// for each line that it reads.
func runTestAgent(text string) error {
	var o agentConfig
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return err
	}
	ctx, end := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer end()
	var mu sync.Mutex // guards the variables below
	var members []cluster.Member
	known, changed := "", make(chan struct{})
	ticker := func() {
		if text, err := os.ReadFile(o.Members); err == nil && string(text) != known {
			all := map[cluster.ID]cluster.Member{} // a record does not include its node ID
			if err := json.Unmarshal(text, &all); err != nil {
				panic(err)
			}
			known, members = string(text), nil
			for id, m := range all {
				m.Node = id
				members = append(members, m)
			}
		}
	}
	t := New(Config{Self: o.Self, Dir: o.Dir, Link: "tunnel0", Port: o.Port, Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
		Members: func() []cluster.Member {
			mu.Lock()
			defer mu.Unlock()
			ticker()
			return members
		},
		Changed: func() <-chan struct{} {
			mu.Lock()
			defer mu.Unlock()
			return changed
		},
		Services: netip.MustParsePrefix("169.254.64.0/18"),
		Linger:   time.Millisecond,
		Start: func(_ context.Context, arguments []string) error {
			serve := exec.Command("/proc/self/exe", arguments...)
			serve.Env = append(os.Environ(), roleEnv+"=serve")
			serve.Stderr = os.Stderr
			serve.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
			return serve.Start()
		}})
	t.sessionLifetime = cmp.Or(o.KeyLife, t.sessionLifetime)
	if o.NoPolling {
		t.pollInterval = idleInterval
	}
	t.SetReplication(o.Replicas)
	if err := t.SetSubnet(o.Subnet); err != nil {
		return err
	}
	if err := json.NewEncoder(os.Stdout).Encode(t.Record()); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- t.Run(ctx) }()
	lines := make(chan string)
	go func() {
		var line string
		for {
			if _, err := fmt.Scanln(&line); err != nil {
				return
			}
			lines <- line
		}
	}()
	for {
		select {
		case line := <-lines:
			switch line {
			case "members":
				mu.Lock()
				close(changed)
				changed = make(chan struct{})
				mu.Unlock()
			case "replication": // waits for the first reconcile, which reports an error with userspace WireGuard
				_, _ = t.AwaitReplication(ctx)
			case "unused":
				if err := t.SetSubnet(cluster.Subnet{}); err != nil {
					return err
				}
			}
			state, err := t.State()
			if err != nil {
				state.Problem += " " + err.Error()
			}
			if err := json.NewEncoder(os.Stdout).Encode(state); err != nil {
				return err
			}
		case err := <-ended:
			return err
		}
	}
}

// node is a host with a test agent.
type node struct {
	*lan.Machine
	t       testing.TB
	at      netip.Addr // advertised address, if not the LAN address
	natAddr netip.Addr // valid if the node is behind NAT
	config  agentConfig
	record  cluster.Tunnel
	agent   *exec.Cmd
	in      io.Writer
	out     *json.Decoder
}

// testCluster is a set of nodes on one LAN.
type testCluster struct {
	t       testing.TB
	lan     *lan.LAN
	members string
	nodes   []*node
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newTestCluster(t testing.TB, names ...string) *testCluster {
	t.Helper()
	tc := &testCluster{t: t, lan: lan.New(t, lan.Config{}), members: filepath.Join(t.TempDir(), "members")}
	for _, name := range names {
		tc.add(name)
	}
	tc.publishMembers()
	return tc
}

// add starts a node that the others do not know yet.
func (c *testCluster) add(name string) *node {
	c.t.Helper()
	m, err := c.lan.Machine(name)
	check(c.t, err)
	i := len(c.nodes) + 1
	number := strconv.Itoa(i)
	subnet := cluster.Subnet{AddressRange: rangeOf("10.130."+number+".0/24", "fd01:0:0:"+number+"::/64"), Range: rangeOf("10.130.0.0/16", "fd01::/48"), Given: int64(i)}
	n := &node{Machine: m, t: c.t, config: agentConfig{Self: cluster.ID{byte(i)}, Dir: filepath.Join(c.t.TempDir(), "tunnel"), Subnet: subnet, Port: 4649, Members: c.members}}
	n.start()
	c.nodes = append(c.nodes, n)
	return n
}

func rangeOf(v4, v6 string) cluster.AddressRange {
	return cluster.AddressRange{IPv4: netip.MustParsePrefix(v4), IPv6: netip.MustParsePrefix(v6)}
}

// start starts the node's agent.
func (n *node) start() {
	n.t.Helper()
	text, err := json.Marshal(n.config)
	check(n.t, err)
	self, err := os.Executable()
	check(n.t, err)
	n.agent = n.Command(context.Background(), self, string(text))
	n.agent.Env = append(os.Environ(), roleEnv+"=agent")
	n.agent.Stderr = os.Stderr // inherited by the WireGuard process, so it must not be a pipe
	n.in, err = n.agent.StdinPipe()
	check(n.t, err)
	out, err := n.agent.StdoutPipe()
	check(n.t, err)
	check(n.t, n.agent.Start())
	n.t.Cleanup(n.kill)
	n.out, n.record = json.NewDecoder(out), cluster.Tunnel{}
	check(n.t, n.out.Decode(&n.record))
}

// restart restarts the node's agent with a modified configuration.
func (n *node) restart(change func(*agentConfig)) {
	n.t.Helper()
	n.kill()
	change(&n.config)
	n.start()
}

// kill kills the node's agent.
func (n *node) kill() {
	if n.agent.ProcessState == nil {
		n.agent.Process.Kill()
		n.agent.Wait()
	}
}

// publishMembers gives all agents the current member list.
func (c *testCluster) publishMembers() {
	c.t.Helper()
	members := map[cluster.ID]cluster.Member{}
	for _, n := range c.nodes {
		at := n.at
		if !at.IsValid() {
			at = n.Address()
		}
		members[n.config.Self] = cluster.Member{State: cluster.MemberAlive, Record: cluster.Record{Name: n.Name, Address: at, Behind: n.natAddr, Tunnel: &n.record}}
	}
	text, err := json.Marshal(members)
	check(c.t, err)
	check(c.t, os.WriteFile(c.members+".new", text, 0o600)) // an agent that read a partial file would lose all peers
	check(c.t, os.Rename(c.members+".new", c.members))
	for _, n := range c.nodes {
		n.command("members")
	}
}

// command sends a command to the agent and returns the resulting tunnel state.
func (n *node) command(command string) (s State) {
	n.t.Helper()
	_, err := fmt.Fprintln(n.in, command)
	check(n.t, err)
	check(n.t, n.out.Decode(&s))
	return s
}

// eventually waits for a condition and returns how long that took.
func eventually(t testing.TB, what string, within time.Duration, is func() bool) time.Duration {
	t.Helper()
	start := time.Now()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for !is() {
		if time.Since(start) > within {
			t.Fatalf("timed out waiting for %s after %v", what, within)
		}
		<-ticker.C
	}
	return time.Since(start)
}

// addAllocation starts an echo server on an address in the node's subnet and returns that address.
func (n *node) addAllocation(number byte, v6 bool) string {
	n.t.Helper()
	prefix := n.config.Subnet.IPv4
	if v6 {
		prefix = n.config.Subnet.IPv6
	}
	bytes := prefix.Addr().AsSlice()
	bytes[len(bytes)-1] = number
	address, _ := netip.AddrFromSlice(bytes)
	check(n.t, n.Do(func() error { // otherwise it would be reachable over the LAN before the tunnel is up
		return os.WriteFile("/proc/sys/net/ipv4/conf/all/arp_ignore", []byte("1"), 0o644)
	}))
	args := []string{"addr", "add", netip.PrefixFrom(address, address.BitLen()).String(), "dev", "lo"}
	if v6 {
		args = append(args, "nodad")
	}
	out, err := n.Command(n.t.Context(), "ip", args...).CombinedOutput()
	if err != nil {
		n.t.Fatalf("%v: %s", err, out)
	}
	return n.serveEcho(address)
}

// serveEcho starts an echo server on an address of the host.
func (n *node) serveEcho(address netip.Addr) string {
	n.t.Helper()
	listener, err := n.Listen(n.t.Context(), "tcp", netip.AddrPortFrom(address, 80).String())
	check(n.t, err)
	n.t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				io.Copy(conn, conn)
			}()
		}
	}()
	return listener.Addr().String()
}

// reaches is reachesWithin with a short timeout, for polling and for addresses that must not answer.
func (n *node) reaches(address, text string) (netip.Addr, error) {
	return n.reachesWithin(address, text, 2*time.Second)
}

// reachesWithin checks that an address echoes a text, and returns the connection's source address.
func (n *node) reachesWithin(address, text string, timeout time.Duration) (netip.Addr, error) {
	ctx, cancel := context.WithTimeout(n.t.Context(), timeout)
	defer cancel()
	conn, err := n.DialContext(ctx, "tcp", address)
	if err != nil {
		return netip.Addr{}, err
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.TCPAddr).AddrPort().Addr(), checkEcho(conn, text, timeout)
}

// checkEcho sends a text and waits for it to be echoed.
func checkEcho(conn net.Conn, text string, within time.Duration) error {
	if err := conn.SetDeadline(time.Now().Add(within)); err != nil {
		return err
	}
	if _, err := io.WriteString(conn, text); err != nil {
		return err
	}
	back := make([]byte, len(text))
	if _, err := io.ReadFull(conn, back); err != nil {
		return err
	}
	if string(back) != text {
		return fmt.Errorf("%q came back", back)
	}
	return nil
}

// capture starts a packet capture on the host's LAN interface. The returned function stops it and
// returns the frames.
func (n *node) capture() func() [][]byte {
	n.t.Helper()
	const all = unix.ETH_P_ALL<<8&0xff00 | unix.ETH_P_ALL>>8
	var socket int
	check(n.t, n.Do(func() (err error) {
		if socket, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, all); err != nil {
			return err
		}
		lan, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		return unix.Bind(socket, &unix.SockaddrLinklayer{Protocol: all, Ifindex: lan.Index})
	}))
	return func() (frames [][]byte) {
		defer unix.Close(socket)
		for {
			frame := make([]byte, 1<<16)
			size, _, err := unix.Recvfrom(socket, frame, unix.MSG_DONTWAIT)
			if err != nil {
				return frames
			}
			frames = append(frames, frame[:size])
		}
	}
}
