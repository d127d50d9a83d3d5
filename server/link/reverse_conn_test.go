package link

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

// A server and a third node connect to a node that accepts no connections.
func TestNodeBehindNATIsReachable(t *testing.T) {
	ca := newTestCA(t)
	server, hidden, third := cluster.ID{1}, cluster.ID{2}, cluster.ID{3}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := func(id cluster.ID) (string, bool) { return listener.Addr().String(), id == server }
	through := func(id cluster.ID) []cluster.ID {
		if id == hidden {
			return []cluster.ID{server}
		}
		return nil
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	log := slog.New(slog.DiscardHandler)

	at := ca.identity(server, pki.RoleServer)
	port := NewMux(PortConfig{Listener: listener, Identity: at, MayRaft: func(cluster.ID) bool { return false }, Logger: log})
	dialer := NewDialer(DialerConfig{Identity: at, Address: address})
	running.Go(func() { port.Run(ctx) })
	running.Go(func() { dialer.ServeReverseConns(ctx, port.ReverseConns()) })

	nowhere, err := net.Listen("tcp", "127.0.0.1:0") // the listener of the node behind NAT, whose address no other node knows
	if err != nil {
		t.Fatal(err)
	}
	identity := ca.identity(hidden, pki.RoleClient)
	inside := NewMux(PortConfig{Listener: nowhere, Identity: identity, Logger: log})
	running.Go(func() { inside.Run(ctx) })
	running.Go(func() { // responds to each connection with a fixed word
		for {
			conn, err := inside.HTTP().Accept()
			if err != nil {
				return
			}
			io.WriteString(conn, "here")
			conn.Close()
		}
	})
	out := NewDialer(DialerConfig{Identity: identity, Address: address})
	for range IdleReverseConns {
		running.Go(func() {
			for ctx.Err() == nil {
				out.HoldReverseConn(ctx, server, func(conn net.Conn) {
					if timeout := swapUserTimeout(rawSocket(conn), 0); timeout != 0 {
						t.Errorf("a download fails if its reader pauses for %v", timeout)
					}
					inside.Serve(ctx, conn)
				})
			}
		})
	}

	other := NewDialer(DialerConfig{Identity: ca.identity(third, pki.RoleClient), Address: address, Through: through})
	for name, from := range map[string]*Dialer{"the server": dialer, "a third node": other} {
		for range 20 { // more than the number of idle connections
			reached := func() error {
				conn, err := from.DialNode(ctx, hidden, ProtocolHTTP1)
				if err != nil {
					return err
				}
				defer conn.Close()
				conn.SetDeadline(time.Now().Add(10 * time.Second))
				text, err := io.ReadAll(conn)
				if err == nil && string(text) != "here" {
					err = errors.New("it says " + string(text))
				}
				return err
			}
			err := reached()
			for deadline := time.Now().Add(10 * time.Second); err != nil && time.Now().Before(deadline); err = reached() { // no connection is idle at the moment
			}
			if err != nil {
				t.Fatalf("%s cannot reach the node: %v", name, err)
			}
		}
	}
	if _, err := other.DialNode(ctx, cluster.ID{4}, ProtocolHTTP1); err == nil {
		t.Error("dialing an unknown node succeeded")
	}
}

// A keep-alive that races with the activation must not be sent, because the next bytes belong to
// TLS.
func TestTakenReverseConnSendsNoKeepAlive(t *testing.T) {
	here, there := net.Pipe()
	defer here.Close()
	defer there.Close()
	w := &reverseConn{conn: here, taken: make(chan struct{})}
	close(w.taken)
	if err := w.signal(signalIdle); err != nil { // a write would fail, because there is no reader
		t.Error(err)
	}
}

func TestBurstOfDialsWaitsForReverseConns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pool reverseConns
		id, start := cluster.ID{2}, time.Now()
		if pool.takeOrWait(t.Context(), id) != nil || time.Since(start) > 0 {
			t.Error("the dial waited for a node without reverse connections")
		}
		const burst = 20
		go func() { // the node replaces each connection after a round trip
			for range burst {
				here, there := net.Pipe()
				go pool.hold(t.Context(), id, here)
				there.Read(make([]byte, 1))
				<-time.After(100 * time.Millisecond)
			}
		}()
		synctest.Wait()
		first := pool.take(id)
		var dials sync.WaitGroup
		for range burst - 1 {
			dials.Go(func() {
				if first == nil || !pool.serves(id) || pool.takeOrWait(t.Context(), id) == nil {
					t.Error("a dial got no connection")
				}
			})
		}
		dials.Wait()
		if pool.takeOrWait(t.Context(), id) != nil {
			t.Error("got a connection from an empty pool")
		}
	})
}
