package link

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

func TestHeartbeatReplyRoundTrips(t *testing.T) {
	for _, status := range wireStatuses {
		for bits := range 8 {
			want := HeartbeatReply{Status: status, Leader: bits&1 != 0, Unknown: bits&2 != 0, Passed: bits&4 != 0}
			if got := decodeHeartbeatReply(want.encode()); got != want {
				t.Errorf("round trip changed %+v to %+v", want, got)
			}
		}
	}
	for b := range 256 {
		decodeHeartbeatReply(byte(b)) // must not panic on any input
	}
}

func TestLeasesAreRenewedOverOneConnection(t *testing.T) {
	ca := newTestCA(t)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	counted := &countingListener{Listener: listener}
	port := NewMux(PortConfig{Listener: counted, Identity: ca.identity(otherID, pki.RoleServer), Logger: slog.New(slog.DiscardHandler),
		MayRaft: func(cluster.ID) bool { return false }})
	portCtx, stopPort := context.WithCancel(t.Context())
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 2)
	var renewed atomic.Int32
	go func() { ended <- port.Run(portCtx) }()
	go func() {
		ended <- ServeHeartbeats(ctx, port.Heartbeats(), func(_ context.Context, id cluster.ID, relay bool) (HeartbeatReply, error) {
			if id != nodeID {
				t.Errorf("heartbeat from node %s, want %s", id, nodeID)
			}
			if renewed.Add(1) == 4 {
				return HeartbeatReply{}, context.Canceled
			}
			return HeartbeatReply{Status: cluster.NodeStatusReady, Leader: true}, nil
		})
	}()
	dialer := NewDialer(DialerConfig{Identity: ca.identity(nodeID, pki.RoleClient),
		Address: func(cluster.ID) (string, bool) { return listener.Addr().String(), true }})
	beater := dialer.HeartbeatClient(otherID)
	want := HeartbeatReply{Status: cluster.NodeStatusReady, Leader: true}
	for range 3 {
		if got, err := beater.Beat(ctx, false); err != nil || got != want {
			t.Fatalf("got %+v, %v; want %+v", got, err, want)
		}
	}
	if n := counted.conns.Load(); n != 1 {
		t.Errorf("three heartbeats took %d connections, want 1", n)
	}
	if _, err := beater.Beat(ctx, false); err == nil {
		t.Error("a failed renewal returned no error")
	}
	if got, err := beater.Beat(ctx, false); err != nil || got != want {
		t.Errorf("over a new connection: %+v, %v; want %+v", got, err, want)
	}
	if n := counted.conns.Load(); n != 2 {
		t.Errorf("the fifth heartbeat took connection %d, want the second", n)
	}
	cancel() // the port keeps running
	if err := <-ended; err != nil {
		t.Error(err)
	}
	stopPort()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if _, err := beater.Beat(t.Context(), false); err == nil {
		t.Error("a heartbeat to a stopped server succeeded")
	}
	beater.Close()
}

// countingListener counts the connections that it accepts.
type countingListener struct {
	net.Listener
	conns atomic.Int32
}

func (c *countingListener) Accept() (net.Conn, error) {
	conn, err := c.Listener.Accept()
	if err == nil {
		c.conns.Add(1)
	}
	return conn, err
}
