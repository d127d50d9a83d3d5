package tunnel

import (
	"crypto/rand"
	"net"
	"net/netip"
	"testing"
	"time"
)

// run runs a shell script on the node's host.
func (n *node) run(script string) {
	n.t.Helper()
	if out, err := n.Command(n.t.Context(), "sh", "-ec", script).CombinedOutput(); err != nil {
		n.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// connect waits for the tunnel and returns a connection to an allocation.
func (n *node) connect(address string) net.Conn {
	n.t.Helper()
	eventually(n.t, "an answer from "+address, time.Minute, func() bool { _, err := n.reaches(address, "hello"); return err == nil })
	conn, err := n.DialContext(n.t.Context(), "tcp", address)
	check(n.t, err)
	n.t.Cleanup(func() { conn.Close() })
	return conn
}

// A flood of junk at the tunnel port, mostly with valid message types, breaks no connection and
// does not keep a new node out.
func TestJunkFloodDoesNotDisruptTunnel(t *testing.T) {
	t.Parallel()
	tc := newTestCluster(t, "a", "b")
	a, b := tc.nodes[0], tc.nodes[1]
	at := b.addAllocation(5, false)
	conn := a.connect(at)
	outsider, err := tc.lan.Machine("stranger")
	check(t, err)
	junk, err := outsider.DialContext(t.Context(), "udp", netip.AddrPortFrom(b.Address(), b.config.Port).String())
	check(t, err)
	defer junk.Close()
	sizes := []int{1400, 148, 92, 64, 1312, 3} // by message type: invalid, initiation, response, cookie, data, invalid
	for round := range 100 {
		for i := range 200 {
			kind := i % len(sizes)
			packet := make([]byte, sizes[kind])
			rand.Read(packet)
			copy(packet, []byte{byte(kind), 0, 0, 0})
			_, err := junk.Write(packet)
			check(t, err)
		}
		if round%10 == 0 {
			check(t, checkEcho(conn, "during the flood", time.Minute))
		}
	}
	later := tc.add("c")
	tc.publishMembers()
	later.connect(at)
	if state := b.command("state"); state.Problem != "" || len(state.Peers) != 2 || state.Peers[0].Endpoint.Addr() != a.Address() {
		t.Errorf("state after the flood = %+v, want 2 unchanged peers", state)
	}
}
