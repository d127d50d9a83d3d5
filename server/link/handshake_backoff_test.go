package link

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

func TestHandshakePauseGrowsWithFailuresAndNodes(t *testing.T) {
	for _, c := range []struct {
		failures, size int
		want           time.Duration
	}{
		{1, 0, 0}, {9, 10, 0}, {1, 90, 500 * time.Millisecond}, {2, 90, time.Second}, {4, 90, 4 * time.Second},
		{1000, 90, 4 * time.Second}, {1, 5000, time.Second}, {9, 5000, maxHandshakeBackoff},
	} {
		if got := handshakePause(c.failures, c.size); got != c.want {
			t.Errorf("%d failures among %d nodes: %v, want %v", c.failures, c.size, got, c.want)
		}
	}
}

func TestSuccessfulHandshakeEndsTheBackoff(t *testing.T) {
	var b handshakeBackoff
	now := time.Now()
	if b.record(nodeID, io.EOF, 100, now); !b.holds(nodeID, now) || b.holds(otherID, now) {
		t.Error("a failure must hold back the dials to its node, and no others")
	}
	if b.record(nodeID, nil, 100, now); b.holds(nodeID, now) {
		t.Error("dials are held back after a success")
	}
}

func TestDialsToAnOverloadedNodeBackOff(t *testing.T) {
	identity := newTestCA(t).identity(nodeID, pki.RoleClient)
	silent := func(conn net.Conn) error { go io.Copy(io.Discard, conn); return nil }
	closing := func(conn net.Conn) error {
		go func() { conn.Read(make([]byte, 64<<10)); conn.Close() }()
		return nil
	}
	for name, c := range map[string]struct {
		serve    func(net.Conn) error
		size     int
		protocol string
		held     bool
	}{
		"handshake times out": {silent, 150, ProtocolBeat, true},
		"connection closed":   {closing, 150, ProtocolHTTP1, true},
		"small cluster":       {closing, 10, ProtocolHTTP1, false},
		"Raft":                {closing, 150, ProtocolRaft, false},
		"connection refused":  {func(net.Conn) error { return syscall.ECONNREFUSED }, 150, ProtocolHTTP1, false},
		"host unreachable":    {func(net.Conn) error { return context.DeadlineExceeded }, 150, ProtocolHTTP1, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			dials := 0
			d := NewDialer(DialerConfig{Identity: identity, ClusterSize: func() int { return c.size },
				Address: func(cluster.ID) (string, bool) { return "192.0.2.1:4647", true },
				Dial: func(context.Context, string, string) (net.Conn, error) {
					dials++
					local, remote := net.Pipe()
					return local, c.serve(remote)
				}})
			d.DialNode(t.Context(), otherID, c.protocol)
			if _, err := d.DialNode(t.Context(), otherID, c.protocol); errors.Is(err, errOverloaded) != c.held || (dials == 1) != c.held {
				t.Errorf("%s: %d dials, the second with the error %v; want it held back: %t", name, dials, err, c.held)
			}
			before := dials
			if d.Probe(t.Context(), otherID); dials == before {
				t.Errorf("%s: a probe was held back", name)
			}
			if _, err := d.ProbeVia(t.Context(), otherID, nodeID); errors.Is(err, errOverloaded) {
				t.Errorf("%s: a request to a witness was held back", name)
			}
			<-time.After(dialTimeout + maxHandshakeBackoff) // the request's dial can outlast it
			if _, err := d.DialNode(t.Context(), otherID, c.protocol); errors.Is(err, errOverloaded) {
				t.Errorf("%s: still held back after the pause", name)
			}
		})
	}
}

func TestOverloadedNodeCompletesASlowHandshake(t *testing.T) {
	const handshakeTime = 4 * time.Second // more than any of the timeouts
	for overload, want := range map[time.Duration]bool{0: false, handshakeTime: true} {
		synctest.Test(t, func(t *testing.T) {
			ca := newTestCA(t)
			dial := func(context.Context, string, string) (net.Conn, error) {
				near, far := net.Pipe()
				go func() {
					defer far.Close()
					time.Sleep(handshakeTime)
					serveHeartbeatConn(t.Context(), tls.Server(far, ca.config(otherID, pki.RoleServer, ProtocolBeat, ProtocolHTTP1)), nodeID,
						func(context.Context, cluster.ID, bool) (HeartbeatReply, error) { return HeartbeatReply{}, nil })
				}()
				return near, nil
			}
			dialer := NewDialer(DialerConfig{Identity: ca.identity(nodeID, pki.RoleClient), Dial: dial,
				Address: func(cluster.ID) (string, bool) { return "server:4647", true }, Extension: func() time.Duration { return overload }})
			heartbeats := dialer.HeartbeatClient(otherID)
			if _, err := heartbeats.Beat(t.Context(), false); (err == nil) != want {
				t.Errorf("overload of %v: heartbeat error = %v", overload, err)
			}
			heartbeats.Close()
			if first, failures := dialer.FirstReachable(t.Context(), []cluster.ID{otherID}); (first == otherID) != want {
				t.Errorf("overload of %v: failures = %v", overload, failures)
			}
			if dialer.Probe(t.Context(), otherID) {
				t.Errorf("overload of %v: the probe of a node's failure was extended", overload)
			}
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Second, cancel)
			if _, err := dialer.DialNode(ctx, otherID, ProtocolBeat); err == nil {
				t.Errorf("overload of %v: a canceled dial succeeded", overload)
			}
			time.Sleep(handshakeTime + heartbeatIdleTimeout) // until the servers have returned
		})
	}
}
