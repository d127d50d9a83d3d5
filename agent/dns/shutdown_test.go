package dns_test

import (
	"context"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	upstream "github.com/miekg/dns"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/cluster"
)

// queuedSocket is an in-memory UDP socket. It calls afterRead before each read returns its packet.
type queuedSocket struct {
	net.PacketConn
	queries, responses chan []byte
	afterRead          func()
	interrupted        chan struct{}
	interrupt          func()
	closed             chan struct{}
}

func newQueuedSocket(afterRead func()) *queuedSocket {
	s := &queuedSocket{queries: make(chan []byte, 2), responses: make(chan []byte, 2), afterRead: afterRead,
		interrupted: make(chan struct{}), closed: make(chan struct{})}
	s.interrupt = sync.OnceFunc(func() { close(s.interrupted) })
	return s
}

func (s *queuedSocket) ReadFrom(p []byte) (int, net.Addr, error) {
	select {
	case query := <-s.queries:
		s.afterRead()
		return copy(p, query), s.LocalAddr(), nil
	case <-s.interrupted:
		return 0, nil, os.ErrDeadlineExceeded
	}
}

func (s *queuedSocket) WriteTo(p []byte, _ net.Addr) (int, error) {
	select {
	case <-s.closed:
		return 0, net.ErrClosed
	default:
		s.responses <- append([]byte(nil), p...)
		return len(p), nil
	}
}

func (s *queuedSocket) SetReadDeadline(time.Time) error { s.interrupt(); return nil }
func (s *queuedSocket) Close() error                    { s.interrupt(); close(s.closed); return nil }
func (s *queuedSocket) LocalAddr() net.Addr             { return &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)} }

// openSlowServer opens a server that takes delay to answer a query for api.service.consul.
func openSlowServer(t *testing.T, config dns.Config, delay time.Duration) *dns.Server {
	t.Helper()
	catalog := cluster.NewCatalog(demoMembers())
	config.Catalog = func() *cluster.Catalog { return catalog }
	config.Consul = func(dns.NamespaceQuery) (string, func(context.Context)) {
		if delay == 0 {
			return "team", nil
		}
		return "team", func(ctx context.Context) {
			select {
			case <-time.After(delay):
			case <-ctx.Done():
			}
		}
	}
	server, err := dns.Open(config)
	if err != nil {
		t.Fatal(err)
	}
	return server
}

func packedQuery(t *testing.T) []byte {
	t.Helper()
	packet, err := new(upstream.Msg).SetQuestion("api.service.consul.", upstream.TypeA).Pack()
	if err != nil {
		t.Fatal(err)
	}
	return packet
}

func TestShutdownAnswersTheQueriesThatWereRead(t *testing.T) {
	for _, test := range []struct {
		delay, stopsAfter time.Duration
		responses         int
	}{
		{0, 0, 1},
		{100 * time.Millisecond, 100 * time.Millisecond, 1},
		{time.Minute, 250 * time.Millisecond, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			socket := newQueuedSocket(func() { stop(); synctest.Wait() })
			socket.queries <- packedQuery(t)
			socket.queries <- packedQuery(t)
			start := time.Now()
			if err := openSlowServer(t, dns.Config{Packets: []net.PacketConn{socket}}, test.delay).Run(ctx); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(start); len(socket.responses) != test.responses || len(socket.queries) != 1 || took != test.stopsAfter {
				t.Errorf("with a delay of %v: %d responses and %d unread queries after %v; want %d and 1 after %v",
					test.delay, len(socket.responses), len(socket.queries), took, test.responses, test.stopsAfter)
			}
		})
	}
}

// An agent that stops during its start-up has no catalog yet. It leaves the queries to the next one.
func TestStoppedServerReadsNothing(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	stop()
	socket := newQueuedSocket(func() { t.Error("the server read a query") })
	socket.interrupt = func() {} // only a query ends a read
	socket.queries <- packedQuery(t)
	if err := openSlowServer(t, dns.Config{Packets: []net.PacketConn{socket}}, 0).Run(ctx); err != nil {
		t.Fatal(err)
	}
}

func TestShutdownAnswersAcceptedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		listener := &pipeListener{make(chan net.Conn), make(chan struct{})}
		server := openSlowServer(t, dns.Config{Streams: []net.Listener{listener}}, 0)
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- server.Run(ctx) }()
		ours, theirs := net.Pipe()
		listener.conns <- theirs
		stop()
		synctest.Wait()
		conn := &upstream.Conn{Conn: ours}
		if _, err := conn.Write(packedQuery(t)); err != nil {
			t.Errorf("send the query: %v", err)
		} else if got, err := conn.ReadMsg(); err != nil || formatResponse(got) != "NOERROR A 10.0.0.1" {
			t.Errorf("response = %v, %v; want 10.0.0.1", got, err)
		}
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
