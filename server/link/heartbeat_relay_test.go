package link

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// slowID is a node whose renewal blocks on the leader.
var slowID = cluster.ID{0xcc}

// startRelayLeader starts a leader that knows one node, reports another as unknown, and fails for
// all others.
func startRelayLeader(t *testing.T, ca testCA) (address string) {
	t.Helper()
	mux := http.NewServeMux()
	mux.Handle(RelayHandler(func(ctx context.Context, id cluster.ID) (HeartbeatReply, error) {
		switch id {
		case slowID:
			<-ctx.Done()
			return HeartbeatReply{}, ctx.Err()
		case nodeID:
			return HeartbeatReply{Status: cluster.NodeStatusReady, Leader: true}, nil
		case otherID:
			return HeartbeatReply{Leader: true, Unknown: true}, nil
		}
		return HeartbeatReply{Status: cluster.NodeStatusReady, Leader: true}, errors.New("not now")
	}))
	listener, err := tls.Listen("tcp", "127.0.0.1:0", ca.config(otherID, pki.RoleServer, ProtocolHTTP1))
	if err != nil {
		t.Fatal(err)
	}
	server, done := &http.Server{Handler: mux, ErrorLog: log.New(io.Discard, "", 0)}, make(chan struct{})
	go func() { defer close(done); server.Serve(listener) }()
	t.Cleanup(func() { server.Close(); <-done })
	return listener.Addr().String()
}

func TestServersRelayHeartbeats(t *testing.T) {
	ca := newTestCA(t)
	address := startRelayLeader(t, ca)
	dialer := func(role pki.Role) *Dialer {
		d := NewDialer(DialerConfig{Identity: ca.identity(nodeID, role), Address: func(cluster.ID) (string, bool) { return address, true }})
		t.Cleanup(d.Close)
		return d
	}
	server := dialer(pki.RoleServer)
	got, err := server.RelayHeartbeats(t.Context(), otherID, []cluster.ID{nodeID, {1}, otherID, nodeID})
	ready := HeartbeatReply{Status: cluster.NodeStatusReady, Leader: true}
	want := []HeartbeatReply{ready, {}, {Leader: true, Unknown: true}, ready}
	if err != nil || len(got) != len(want) {
		t.Fatalf("got %+v, %v; want %d replies", got, err, len(want))
	}
	for i := range want {
		if got[i] != want[i] {
			t.Errorf("reply for node %d = %+v, want %+v", i, got[i], want[i])
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if got, err := server.RelayHeartbeats(ctx, otherID, []cluster.ID{slowID, nodeID}); err != nil || got[0] != (HeartbeatReply{}) || got[1] != ready {
		t.Errorf("with a slow node: %+v, %v; want only its reply empty", got, err)
	}
	if got, err := server.RelayHeartbeats(t.Context(), otherID, make([]cluster.ID, MaxRelayBatch)); err != nil || len(got) != MaxRelayBatch {
		t.Errorf("largest batch: %d replies, %v; want %d", len(got), err, MaxRelayBatch)
	}
	if _, err := server.RelayHeartbeats(t.Context(), otherID, make([]cluster.ID, MaxRelayBatch+1)); err == nil {
		t.Error("a batch over the limit was accepted")
	}
	if _, err := dialer(pki.RoleClient).RelayHeartbeats(t.Context(), otherID, []cluster.ID{nodeID}); err == nil || !strings.Contains(err.Error(), "403") {
		t.Errorf("a client relayed heartbeats: %v, want status 403", err)
	}
}

func FuzzRelayedHeartbeats(f *testing.F) {
	f.Add("PUT", []byte{})
	f.Add("PUT", nodeID[:])
	f.Add("GET", append(nodeID[:], 1))
	f.Fuzz(func(t *testing.T, method string, body []byte) {
		r, err := http.NewRequest(method, relayPath, strings.NewReader(string(body)))
		if err != nil {
			return
		}
		nodes, err := readRelayedNodes(r)
		if whole := method == "PUT" && len(body)%16 == 0; (err == nil) != whole || err == nil && len(nodes) != len(body)/16 {
			t.Errorf("%s of %d bytes: %d nodes, %v; want one node per 16 bytes of a PUT, or an error", method, len(body), len(nodes), err)
		}
	})
}

// The server closes the connection on an unknown operation.
func TestRelayFallsBackOnOlderServers(t *testing.T) {
	ca := newTestCA(t)
	listener, err := tls.Listen("tcp", "127.0.0.1:0", ca.config(otherID, pki.RoleServer, ProtocolBeat))
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			buf := make([]byte, 1)
			for {
				if _, err := conn.Read(buf); err != nil || buf[0] != opRenew {
					break
				}
				conn.Write([]byte{HeartbeatReply{Status: cluster.NodeStatusReady}.encode()})
			}
			conn.Close()
		}
	}()
	dialer := NewDialer(DialerConfig{Identity: ca.identity(nodeID, pki.RoleClient),
		Address: func(cluster.ID) (string, bool) { return listener.Addr().String(), true }})
	beater := dialer.HeartbeatClient(otherID)
	for _, relay := range []bool{true, false, true} {
		if got, err := beater.Beat(t.Context(), relay); err != nil || got != (HeartbeatReply{Status: cluster.NodeStatusReady}) {
			t.Errorf("got %+v, %v; want the status ready", got, err)
		}
	}
	beater.Close()
	listener.Close()
	<-done
}

func TestFirstReturnsFirstReachableNode(t *testing.T) {
	ca := newTestCA(t)
	living := startRelayLeader(t, ca)
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections and sends nothing
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	places := map[cluster.ID]string{otherID: living, {1}: silent.Addr().String(), {2}: refusingAddress(t).String(), {3}: silent.Addr().String()}
	dialer := NewDialer(DialerConfig{Identity: ca.identity(nodeID, pki.RoleClient),
		Address: func(id cluster.ID) (string, bool) { place, ok := places[id]; return place, ok }})
	for _, c := range []struct {
		name   string
		nodes  []cluster.ID
		first  cluster.ID
		failed int
	}{
		{"at once", []cluster.ID{otherID, {1}}, otherID, 0},
		{"after a refused connection", []cluster.ID{{2}, otherID}, otherID, 1},
		{"after timeouts", []cluster.ID{{1}, {3}, otherID}, otherID, 0},
		{"after an unknown node", []cluster.ID{{4}, otherID}, otherID, 1},
		{"none", []cluster.ID{{1}, {2}, {3}, {4}}, cluster.ID{}, 4},
		{"of none", nil, cluster.ID{}, 0},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		if c.name == "none" {
			cancel() // otherwise it waits for the timeout
		}
		first, failures := dialer.FirstReachable(ctx, c.nodes)
		cancel()
		if first != c.first || len(failures) != c.failed {
			t.Errorf("%s: got %s with the failures %v, want %s with %d", c.name, first, failures, c.first, c.failed)
		}
	}
}

// refusingAddress returns an address that refuses connections. A connection that stays open on the
// port keeps the kernel from giving it to another listener.
func refusingAddress(t *testing.T) *net.TCPAddr {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	server, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	return listener.Addr().(*net.TCPAddr)
}
