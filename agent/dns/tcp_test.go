package dns_test

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	upstream "github.com/miekg/dns"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/cluster"
)

// pipeListener is a listener whose connections are in-memory pipes.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (p *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-p.conns:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipeListener) Close() error   { close(p.closed); return nil }
func (p *pipeListener) Addr() net.Addr { return &net.UnixAddr{} }

// The clients send nothing, stop in the middle of a query, or do not read.
func TestSlowClientsAreDisconnected(t *testing.T) {
	question := &upstream.Msg{}
	question.SetQuestion("web.cluster.internal.", upstream.TypeA)
	packet, err := question.Pack()
	if err != nil {
		t.Fatal(err)
	}
	whole := append([]byte{0, byte(len(packet))}, packet...)
	for _, test := range []struct {
		name    string
		message []byte
		reads   bool
		after   time.Duration
	}{
		{"nothing", nil, true, 10 * time.Second},
		{"half a length", whole[:1], true, 10 * time.Second},
		{"half a question", whole[:9], true, 10 * time.Second},
		{"a question, and then nothing", whole, true, 10 * time.Second},
		{"a question, and does not read", whole, false, 5 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			listener := &pipeListener{make(chan net.Conn), make(chan struct{})}
			catalog := cluster.NewCatalog(demoMembers())
			server, err := dns.Open(dns.Config{Streams: []net.Listener{listener}, Catalog: func() *cluster.Catalog { return catalog }})
			if err != nil {
				t.Fatal(err)
			}
			ctx, stop := context.WithCancel(t.Context())
			ended := make(chan error)
			go func() { ended <- server.Run(ctx) }()
			addrs, theirs := net.Pipe()
			listener.conns <- theirs
			start := time.Now()
			addrs.Write(test.message)
			if !test.reads {
				time.Sleep(6 * time.Second)
				start = start.Add(time.Second)
			}
			io.Copy(io.Discard, addrs)
			if took := time.Since(start); took != test.after {
				t.Errorf("%s: left after %v, want %v", test.name, took, test.after)
			}
			stop()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
	}
}

// Run returns even while clients hold connections open and a forwarded query is pending.
func TestShutdownClosesConnections(t *testing.T) {
	t.Parallel()
	quiet := startResolver(t, func(string, *upstream.Msg) *upstream.Msg { return nil })
	srv := startServer(t, withUpstreams(quiet), demoMembers()...)
	conn, err := net.Dial("tcp", srv.address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	m := &upstream.Msg{}
	m.SetQuestion("example.com.", upstream.TypeA)
	packet, _ := m.Pack()
	udp, err := net.Dial("udp", srv.address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { udp.Close() })
	udp.Write(packet)
	waitFor(t, "the query is in flight", func() bool { return quiet.queries.Load() > 0 })
}

func TestIPv6(t *testing.T) {
	if l, err := net.Listen("tcp", "[::1]:0"); err != nil {
		t.Skipf("the host has no IPv6: %v", err)
	} else {
		l.Close()
	}
	r := startResolver(t, respondWith(upstream.RcodeSuccess, "@ 300 IN AAAA 2001:db8::1"))
	srv := startServer(t, func(c *dns.Config) {
		c.Listen = []string{"[::1]:0"}
		withUpstreams(r)(c)
	}, demoMembers()...)
	for _, network := range []string{"udp", "tcp"} {
		if got := formatResponse(srv.query(t, network, "db.cluster.internal.", upstream.TypeAAAA)); got != "NOERROR AAAA fd00::5" {
			t.Errorf("%s: %s, want NOERROR AAAA fd00::5", network, got)
		}
		if got := formatResponse(srv.query(t, network, "example.com.", upstream.TypeAAAA)); got != "NOERROR AAAA 2001:db8::1" {
			t.Errorf("%s: %s, want NOERROR AAAA 2001:db8::1", network, got)
		}
	}
}
