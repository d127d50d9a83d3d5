package floating

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/e2e/lan"
)

// waitTimeout limits each wait for a condition. It is generous because the host may be overloaded.
const waitTimeout = 90 * time.Second

// node is a host that shares the address and responds on port 80 with its name.
type node struct {
	*lan.Machine
	address *Address
	serves  atomic.Bool
	stop    func() // stops the agent and waits for it
}

// start starts the node's agent, and its service unless that is already running.
func (n *node) start(t *testing.T, shared netip.Prefix, peers []Peer, self cluster.ID) {
	t.Helper()
	address, err := New(Config{Address: shared, Self: self, Peers: func() []Peer { return peers }, Ready: n.serves.Load, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.Do(func() error { return address.Run(ctx) })
	}()
	n.address, n.stop = address, func() { cancel(); <-done }
}

func (n *node) listen(t *testing.T) {
	t.Helper()
	listener, err := n.Listen(t.Context(), "tcp", ":80")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			io.WriteString(conn, n.Name)
			conn.Close()
		}
	}()
}

// respondingNode returns the name of the host that responds at the address, or "" if none does
// promptly.
func respondingNode(from *lan.Machine, address netip.Addr) string {
	ctx, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
	defer cancel()
	conn, err := from.DialContext(ctx, "tcp", net.JoinHostPort(address.String(), "80"))
	if err != nil {
		return ""
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(200 * time.Millisecond))
	name, _ := io.ReadAll(conn)
	return string(name)
}

// awaitNewHolder waits until a host other than not responds, and returns its name and the elapsed
// time.
func awaitNewHolder(t *testing.T, from *lan.Machine, address netip.Addr, not string) (string, time.Duration) {
	t.Helper()
	for start := time.Now(); time.Since(start) < waitTimeout; {
		if name := respondingNode(from, address); name != "" && name != not {
			return name, time.Since(start)
		}
	}
	t.Fatalf("no node other than %q responds at %s", not, address)
	return "", 0
}

// TestVirtualIPFailsOver covers every way of losing the holder.
func TestVirtualIPFailsOver(t *testing.T) {
	t.Parallel()
	for _, shared := range []netip.Prefix{netip.MustParsePrefix("10.77.0.200/24"), netip.MustParsePrefix("fd77::200/64")} {
		t.Run(shared.Addr().String(), func(t *testing.T) {
			t.Parallel()
			l := lan.New(t, lan.Config{})
			nodes := map[string]*node{}
			var peers []Peer
			names := []string{"a", "b", "c"}
			for i := range names {
				peers = append(peers, Peer{cluster.ID{byte(i + 1)}})
			}
			for i, name := range names {
				machine, err := l.Machine(name)
				if err != nil {
					t.Fatal(err)
				}
				n := &node{Machine: machine}
				n.serves.Store(true)
				nodes[name] = n
				n.listen(t)
				n.start(t, shared, peers, peers[i].ID)
				defer func() { n.stop() }()
			}
			client, err := l.Machine("client")
			if err != nil {
				t.Fatal(err)
			}
			at := shared.Addr()
			first, took := awaitNewHolder(t, client, at, "")
			t.Logf("%s holds the address after %s", first, took)

			if err := nodes[first].Kill(); err != nil {
				t.Fatal(err)
			}
			second, took := awaitNewHolder(t, client, at, first)
			t.Logf("%s was powered off: %s holds the address after %s", first, second, took)

			nodes[first].stop()
			if err := nodes[first].Boot(); err != nil {
				t.Fatal(err)
			}
			nodes[first].listen(t)
			nodes[first].start(t, shared, peers, cluster.ID{})
			<-time.After(3 * time.Second) // long enough for it to preempt
			if now, _ := awaitNewHolder(t, client, at, ""); now != second {
				t.Errorf("after %s returned, %q holds the address, want %s", first, now, second)
			}

			nodes[second].serves.Store(false)
			third, took := awaitNewHolder(t, client, at, second)
			t.Logf("%s stopped serving: %s holds the address after %s", second, third, took)
			nodes[second].serves.Store(true)

			nodes[third].CutOff()
			fourth, took := awaitNewHolder(t, client, at, third)
			t.Logf("%s was disconnected: %s holds the address after %s", third, fourth, took)
			if !nodes[third].address.State().Holds {
				t.Errorf("disconnected node %s released the address, want it kept", third)
			}
			nodes[third].Heal()
			alone := func() (holders int) {
				for _, n := range nodes {
					if n.address.State().Holds {
						holders++
					}
				}
				return holders
			}
			start := time.Now()
			holders := alone()
			for ; holders != 1 && time.Since(start) < waitTimeout; holders = alone() {
				<-time.After(tickInterval)
			}
			t.Logf("one holder remains after %s", time.Since(start))
			if holders != 1 {
				t.Errorf("%d nodes hold the address, want 1", holders)
			}
			holder, _ := awaitNewHolder(t, client, at, "")
			if !nodes[holder].address.State().Holds {
				t.Errorf("%s responds but does not hold the address", holder)
			}
		})
	}
}

// An address that a printer uses is left alone, and the host's own address is rejected.
func TestForeignAddressIsNotTaken(t *testing.T) {
	t.Parallel()
	l := lan.New(t, lan.Config{})
	printer, err := l.Machine("printer")
	if err != nil {
		t.Fatal(err)
	}
	machine, err := l.Machine("a")
	if err != nil {
		t.Fatal(err)
	}
	n := &node{Machine: machine}
	n.serves.Store(true)
	n.start(t, netip.PrefixFrom(printer.Address(), 24), nil, cluster.ID{1})
	for start := time.Now(); n.address.State().Problem == "" && time.Since(start) < waitTimeout; {
		<-time.After(tickInterval)
	}
	<-time.After(2 * time.Second) // longer than the takeover delay
	if s := n.address.State(); s.Holds || s.Problem == "" || s.Holder == "" {
		t.Errorf("state with another device's address = %+v, want a conflict", s)
	}
	n.stop()
	leased := netip.MustParsePrefix("10.77.0.77/24") // as DHCP would assign it
	ip := func(args ...string) string {
		t.Helper()
		out, err := machine.Command(t.Context(), "ip", args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return string(out)
	}
	ip("address", "add", leased.String(), "dev", "eth0", "valid_lft", "3600", "preferred_lft", "3600")
	for _, at := range []netip.Prefix{netip.PrefixFrom(machine.Address(), 24), leased} {
		own, err := New(Config{Address: at, Self: cluster.ID{1}, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		if err := machine.Do(func() error { return own.Run(ctx) }); cluster.CodeOf(err) != cluster.CodeRejected {
			t.Errorf("the host's own address %s: error = %v, want a refusal", at, err)
		}
		if have := ip("-4", "address", "show", "dev", "eth0"); !strings.Contains(have, at.String()) {
			t.Errorf("the host lost its address %s, and has\n%s", at, have)
		}
	}
}

// An unknown holder is a problem only until it becomes known as a peer.
func TestConflictClearsOnceHolderIsKnownPeer(t *testing.T) {
	t.Parallel()
	l := lan.New(t, lan.Config{})
	other, err := l.Machine("other")
	if err != nil {
		t.Fatal(err)
	}
	machine, err := l.Machine("a")
	if err != nil {
		t.Fatal(err)
	}
	var known atomic.Bool
	address, err := New(Config{Address: netip.PrefixFrom(other.Address(), 24), Self: cluster.ID{1}, Log: slog.New(slog.DiscardHandler), Peers: func() []Peer {
		if known.Load() {
			return []Peer{{cluster.ID{2}}}
		}
		return nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- machine.Do(func() error { return address.Run(ctx) }) }()
	for _, wrong := range []bool{true, false} {
		for start := time.Now(); (address.State().Problem != "") != wrong; <-time.After(tickInterval / 10) {
			if time.Since(start) > waitTimeout {
				t.Fatalf("timed out in state %+v", address.State())
			}
		}
		known.Store(true)
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// After a restart, the previous agent's leased address is not mistaken for the host's own.
func TestRestartedAgentKeepsVirtualIP(t *testing.T) {
	t.Parallel()
	machine, err := lan.New(t, lan.Config{}).Machine("a")
	if err != nil {
		t.Fatal(err)
	}
	n := &node{Machine: machine}
	n.serves.Store(true)
	for range 2 {
		n.start(t, netip.MustParsePrefix("10.77.0.200/24"), nil, cluster.ID{1})
		for start := time.Now(); !n.address.State().Holds; <-time.After(tickInterval / 10) {
			if time.Since(start) > waitTimeout {
				t.Fatalf("the node did not acquire the address: %+v", n.address.State())
			}
		}
		n.stop()
	}
}
