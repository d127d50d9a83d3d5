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

// role is what the test's program is when it is started again: an agent with a tunnel, or the tunnel's process.
const role = "CLUSTER_TUNNEL_TEST"

func TestMain(m *testing.M) {
	switch os.Getenv(role) {
	case "agent":
		if err := beAgent(os.Args[1]); err != nil {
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

// orders are what an agent of a test is told by files in a folder: who it is, and who else there is.
type orders struct {
	Self    cluster.ID
	Dir     string
	Subnet  cluster.Subnet
	Port    uint16
	Members string        // a file with all members
	KeyLife time.Duration // 0: the true one
}

// beAgent runs a tunnel as an agent does. It says its record and then its states, one in a line each time that it reads one.
func beAgent(text string) error {
	var o orders
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return err
	}
	ctx, end := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer end()
	var mu sync.Mutex // guards what follows
	var members []cluster.Member
	known, changed := "", make(chan struct{})
	look := func() {
		if text, err := os.ReadFile(o.Members); err == nil && string(text) != known {
			all := map[cluster.ID]cluster.Member{} // a record does not say whose it is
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
			look()
			return members
		},
		Changed: func() <-chan struct{} {
			mu.Lock()
			defer mu.Unlock()
			return changed
		},
		Linger: time.Millisecond,
		Start: func(_ context.Context, arguments []string) error {
			serve := exec.Command("/proc/self/exe", arguments...)
			serve.Env = append(os.Environ(), role+"=serve")
			serve.Stderr = os.Stderr
			serve.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
			return serve.Start()
		}})
	t.keyLife = cmp.Or(o.KeyLife, t.keyLife)
	if err := t.Use(o.Subnet); err != nil {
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
			case "unused":
				if err := t.Use(cluster.Subnet{}); err != nil {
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

// node is a machine with an agent that has a tunnel.
type node struct {
	*lan.Machine
	t      testing.TB
	at     netip.Addr // where others reach it, if not by the LAN
	behind netip.Addr // valid: nobody connects to it
	orders orders
	said   cluster.Tunnel
	agent  *exec.Cmd
	in     io.Writer
	out    *json.Decoder
}

// world is nodes on one LAN.
type world struct {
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

func newWorld(t testing.TB, names ...string) *world {
	t.Helper()
	w := &world{t: t, lan: lan.New(t, lan.Config{}), members: filepath.Join(t.TempDir(), "members")}
	for _, name := range names {
		w.add(name)
	}
	w.meet()
	return w
}

// add starts another node, which the others do not know yet.
func (w *world) add(name string) *node {
	w.t.Helper()
	m, err := w.lan.Machine(name)
	check(w.t, err)
	i := len(w.nodes) + 1
	number := strconv.Itoa(i)
	subnet := cluster.Subnet{AddressRange: rangeOf("10.130."+number+".0/24", "fd01:0:0:"+number+"::/64"), Range: rangeOf("10.130.0.0/16", "fd01::/48"), Given: int64(i)}
	n := &node{Machine: m, t: w.t, orders: orders{Self: cluster.ID{byte(i)}, Dir: filepath.Join(w.t.TempDir(), "tunnel"), Subnet: subnet, Port: 4649, Members: w.members}}
	n.start()
	w.nodes = append(w.nodes, n)
	return n
}

func rangeOf(v4, v6 string) cluster.AddressRange {
	return cluster.AddressRange{IPv4: netip.MustParsePrefix(v4), IPv6: netip.MustParsePrefix(v6)}
}

// start starts the node's agent.
func (n *node) start() {
	n.t.Helper()
	text, err := json.Marshal(n.orders)
	check(n.t, err)
	self, err := os.Executable()
	check(n.t, err)
	n.agent = n.Command(context.Background(), self, string(text))
	n.agent.Env = append(os.Environ(), role+"=agent")
	n.agent.Stderr = os.Stderr // which the process of the tunnel has too, and no pipe
	n.in, err = n.agent.StdinPipe()
	check(n.t, err)
	out, err := n.agent.StdoutPipe()
	check(n.t, err)
	check(n.t, n.agent.Start())
	n.t.Cleanup(n.kill)
	n.out, n.said = json.NewDecoder(out), cluster.Tunnel{}
	check(n.t, n.out.Decode(&n.said))
}

// restart gives the node another agent, with other orders.
func (n *node) restart(change func(*orders)) {
	n.t.Helper()
	n.kill()
	change(&n.orders)
	n.start()
}

// kill kills the node's agent.
func (n *node) kill() {
	if n.agent.ProcessState == nil {
		n.agent.Process.Kill()
		n.agent.Wait()
	}
}

// meet tells all agents of each other.
func (w *world) meet() {
	w.t.Helper()
	members := map[cluster.ID]cluster.Member{}
	for _, n := range w.nodes {
		at := n.at
		if !at.IsValid() {
			at = n.Address()
		}
		members[n.orders.Self] = cluster.Member{State: cluster.MemberAlive, Record: cluster.Record{Name: n.Name, Address: at, Behind: n.behind, Tunnel: &n.said}}
	}
	text, err := json.Marshal(members)
	check(w.t, err)
	check(w.t, os.WriteFile(w.members+".new", text, 0o600)) // an agent that reads it meanwhile would lose all peers
	check(w.t, os.Rename(w.members+".new", w.members))
	for _, n := range w.nodes {
		n.tell("members")
	}
}

// tell gives the agent a word and returns its tunnel's state then.
func (n *node) tell(word string) (s State) {
	n.t.Helper()
	_, err := fmt.Fprintln(n.in, word)
	check(n.t, err)
	check(n.t, n.out.Decode(&s))
	return s
}

// eventually waits for what should become true soon.
func eventually(t testing.TB, what string, within time.Duration, is func() bool) time.Duration {
	t.Helper()
	began := time.Now()
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for !is() {
		if time.Since(began) > within {
			t.Fatalf("%s: not within %v", what, within)
		}
		<-look.C
	}
	return time.Since(began)
}

// allocation is an address of the node's subnet, at which it sends back what it gets.
func (n *node) allocation(number byte, v6 bool) string {
	n.t.Helper()
	prefix := n.orders.Subnet.IPv4
	if v6 {
		prefix = n.orders.Subnet.IPv6
	}
	bytes := prefix.Addr().AsSlice()
	bytes[len(bytes)-1] = number
	address, _ := netip.AddrFromSlice(bytes)
	check(n.t, n.Do(func() error { // else the LAN leads there, for who asks before the tunnel does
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
	return n.answer(address)
}

// answer sends back what arrives at an address of the machine.
func (n *node) answer(address netip.Addr) string {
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
	return conn.LocalAddr().(*net.TCPAddr).AddrPort().Addr(), echoes(conn, text, timeout)
}

// echoes sends a text and waits for it to come back.
func echoes(conn net.Conn, text string, within time.Duration) error {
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

// capture begins to listen to all that passes the machine's interface to the LAN. The function that it returns ends that and has the frames.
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
