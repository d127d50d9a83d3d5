package dns_test

import (
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	upstream "github.com/miekg/dns"

	"github.com/cluster/cluster/agent/dns"
)

// fakeResolver is an upstream resolver on loopback, over UDP and TCP.
type fakeResolver struct {
	address string
	queries atomic.Int64
}

// startResolver starts a resolver that responds with the result of answer, or not at all if that is
// nil.
func startResolver(t testing.TB, answer func(network string, m *upstream.Msg) *upstream.Msg) *fakeResolver {
	t.Helper()
	packets, stream := listenUDPAndTCP(t)
	r := &fakeResolver{address: packets.LocalAddr().String()}
	var group sync.WaitGroup
	t.Cleanup(group.Wait) // runs after the servers shut down
	for _, server := range []*upstream.Server{{PacketConn: packets}, {Listener: stream}} {
		network := "udp"
		if server.Listener != nil {
			network = "tcp"
		}
		server.Handler = upstream.HandlerFunc(func(w upstream.ResponseWriter, m *upstream.Msg) {
			r.queries.Add(1)
			if reply := answer(network, m); reply != nil {
				w.WriteMsg(reply)
			}
		})
		started := make(chan struct{})
		server.NotifyStartedFunc = func() { close(started) }
		group.Go(func() { server.ActivateAndServe() })
		<-started
		t.Cleanup(func() { server.Shutdown() })
	}
	return r
}

// listenUDPAndTCP listens on a loopback port that is free for both UDP and TCP.
func listenUDPAndTCP(t testing.TB) (net.PacketConn, net.Listener) {
	t.Helper()
	for range 100 {
		packets, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		stream, err := net.Listen("tcp", packets.LocalAddr().String())
		if err == nil {
			return packets, stream
		}
		packets.Close() // the TCP port is in use
	}
	t.Fatal("no port of 127.0.0.1 is free for both UDP and TCP")
	return nil, nil
}

// respondWith returns a handler that responds with the given records. The owner "@" stands for the
// queried name.
func respondWith(rcode int, records ...string) func(string, *upstream.Msg) *upstream.Msg {
	return func(_ string, m *upstream.Msg) *upstream.Msg {
		reply := (&upstream.Msg{}).SetRcode(m, rcode)
		for _, text := range records {
			if text[0] == '@' {
				text = m.Question[0].Name + text[1:]
			}
			r, err := upstream.NewRR(text)
			if err != nil {
				panic(err)
			}
			if r.Header().Rrtype == upstream.TypeSOA {
				reply.Ns = append(reply.Ns, r)
			} else {
				reply.Answer = append(reply.Answer, r)
			}
		}
		return reply
	}
}

func withUpstreams(servers ...*fakeResolver) func(*dns.Config) {
	return func(c *dns.Config) {
		c.Upstreams = func() []string {
			var all []string
			for _, r := range servers {
				all = append(all, r.address)
			}
			return all
		}
	}
}

func TestForwardedResponsesAreCached(t *testing.T) {
	r := startResolver(t, respondWith(upstream.RcodeSuccess, "@ 300 IN A 192.0.2.1"))
	srv := startServer(t, withUpstreams(r), demoMembers()...)
	for _, network := range []string{"udp", "tcp", "udp"} {
		m := srv.query(t, network, "wWw.Example.com.", upstream.TypeA)
		if got := formatResponse(m); got != "NOERROR A 192.0.2.1" || !m.RecursionAvailable || m.Authoritative || m.Answer[0].Header().Name != "wWw.Example.com." {
			t.Errorf("%s: %v, want a recursive answer in the query's case", network, m)
		}
	}
	srv.query(t, "udp", "www.example.com.", upstream.TypeA)
	if n := r.queries.Load(); n != 1 {
		t.Errorf("the upstream received %d queries, want 1", n)
	}
	if c := srv.server.Counters(); c.Forwarded != 1 || c.Cached != 3 || c.Queries != 4 {
		t.Errorf("counters = %+v, want 1 forwarded and 3 cached of 4", c)
	}
	m := &upstream.Msg{}
	m.SetQuestion("www.example.com.", upstream.TypeA)
	m.RecursionDesired = false
	if got := formatResponse(srv.exchange(t, "udp", m)); got != "REFUSED" {
		t.Errorf("unexpected response to a non-recursive query: %s", got)
	}
}

func TestNegativeCachingFollowsSOA(t *testing.T) {
	for _, test := range []struct {
		records []string
		asked   int64
	}{
		{[]string{"example.com. 300 IN SOA a. b. 1 2 3 4 300"}, 1},
		{[]string{"example.com. 300 IN SOA a. b. 1 2 3 4 0"}, 2},
		{nil, 2},
	} {
		r := startResolver(t, respondWith(upstream.RcodeNameError, test.records...))
		srv := startServer(t, withUpstreams(r))
		for range 2 {
			if m := srv.query(t, "udp", "no.example.com.", upstream.TypeA); m.Rcode != upstream.RcodeNameError {
				t.Errorf("got %v, want NXDOMAIN", m)
			}
		}
		if n := r.queries.Load(); n != test.asked {
			t.Errorf("%v: asked %d times, want %d", test.records, n, test.asked)
		}
	}
}

func TestFailingUpstreamIsSkipped(t *testing.T) {
	good := startResolver(t, respondWith(upstream.RcodeSuccess, "@ 0 IN A 192.0.2.1"))
	for name, bad := range map[string]func(string, *upstream.Msg) *upstream.Msg{
		"fails":    respondWith(upstream.RcodeServerFailure),
		"refuses":  respondWith(upstream.RcodeRefused),
		"is quiet": func(string, *upstream.Msg) *upstream.Msg { return nil },
		"answers another question": func(_ string, m *upstream.Msg) *upstream.Msg {
			m.Question[0].Name = "evil.example.com."
			return respondWith(upstream.RcodeSuccess, "@ 300 IN A 203.0.113.1")("", m)
		},
		"answers with another ID": func(_ string, m *upstream.Msg) *upstream.Msg {
			m.Id++
			return respondWith(upstream.RcodeSuccess, "@ 300 IN A 203.0.113.1")("", m)
		},
		"asks": func(_ string, m *upstream.Msg) *upstream.Msg { return m },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := startResolver(t, bad)
			srv := startServer(t, withUpstreams(first, good))
			for range 2 {
				if got := formatResponse(srv.query(t, "udp", "www.example.com.", upstream.TypeA)); got != "NOERROR A 192.0.2.1" {
					t.Error(got)
				}
			}
			if n := first.queries.Load(); name == "is quiet" && n != 1 {
				t.Errorf("the unresponsive upstream received %d queries, want 1", n)
			}
		})
	}
}

func TestForwardingFailureReturnsErrorCode(t *testing.T) {
	srv := startServer(t, nil)
	if got := formatResponse(srv.query(t, "udp", "example.com.", upstream.TypeA)); got != "REFUSED" {
		t.Errorf("without upstreams: got %s, want REFUSED", got)
	}
	failing := startServer(t, withUpstreams(startResolver(t, respondWith(upstream.RcodeServerFailure))))
	if got := formatResponse(failing.query(t, "udp", "example.com.", upstream.TypeA)); got != "SERVFAIL" {
		t.Errorf("with failing upstreams: got %s, want SERVFAIL", got)
	}
	if c := failing.server.Counters(); c.Failed != 1 {
		t.Errorf("counters = %+v, want 1 failure", c)
	}
}

func TestTruncatedUpstreamResponseIsRetriedOverTCP(t *testing.T) {
	r := startResolver(t, func(network string, m *upstream.Msg) *upstream.Msg {
		var records []string
		for n := range 200 {
			records = append(records, fmt.Sprintf("@ 300 IN A 192.0.2.%d", n))
		}
		reply := respondWith(upstream.RcodeSuccess, records...)(network, m)
		if network == "udp" {
			reply.Truncate(512)
		}
		return reply
	})
	srv := startServer(t, withUpstreams(r))
	if m := srv.query(t, "tcp", "long.example.com.", upstream.TypeA); m.Truncated || len(m.Answer) != 200 {
		t.Errorf("over TCP: truncated %v with %d answers, want all 200", m.Truncated, len(m.Answer))
	}
	if m := srv.query(t, "udp", "long.example.com.", upstream.TypeA); !m.Truncated {
		t.Errorf("over UDP: %d answers, want a truncated response", len(m.Answer))
	}
}

func TestUpstreamWithoutEDNSIsRetried(t *testing.T) {
	r := startResolver(t, func(network string, m *upstream.Msg) *upstream.Msg {
		if m.IsEdns0() != nil {
			return (&upstream.Msg{}).SetRcodeFormatError(m)
		}
		return respondWith(upstream.RcodeSuccess, "@ 300 IN A 192.0.2.1")(network, m)
	})
	srv := startServer(t, withUpstreams(r))
	if got := formatResponse(srv.query(t, "udp", "www.example.com.", upstream.TypeA)); got != "NOERROR A 192.0.2.1" {
		t.Error(got)
	}
}

// Concurrent identical queries cause only one upstream query.
func TestConcurrentQueriesAreCoalesced(t *testing.T) {
	open := make(chan struct{})
	r := startResolver(t, func(network string, m *upstream.Msg) *upstream.Msg {
		<-open
		return respondWith(upstream.RcodeSuccess, "@ 300 IN A 192.0.2.1")(network, m)
	})
	srv := startServer(t, withUpstreams(r))
	var group sync.WaitGroup
	for range 20 {
		group.Go(func() {
			if got := formatResponse(srv.query(t, "udp", "www.example.com.", upstream.TypeA)); got != "NOERROR A 192.0.2.1" {
				t.Error(got)
			}
		})
	}
	waitFor(t, "all queries have arrived", func() bool { return srv.server.Counters().Queries == 20 })
	close(open)
	group.Wait()
	if n := r.queries.Load(); n != 1 {
		t.Errorf("the upstream received %d queries, want 1", n)
	}
}

// An upstream that is this server is skipped. One that forwards back to it causes a failure, not a
// query storm.
func TestForwardingLoopsAreAvoided(t *testing.T) {
	t.Parallel()
	var us atomic.Pointer[string]
	srv := startServer(t, func(c *dns.Config) {
		c.Listen = []string{"0.0.0.0:0"}
		c.Upstreams = func() []string {
			return []string{net.JoinHostPort("127.0.0.1", *us.Load()), net.JoinHostPort("127.7.7.7", *us.Load())}
		}
	})
	_, port, _ := net.SplitHostPort(srv.address)
	us.Store(&port)
	srv.address = net.JoinHostPort("127.0.0.1", port)
	if got := formatResponse(srv.query(t, "udp", "example.com.", upstream.TypeA)); got != "REFUSED" {
		t.Errorf("with itself as the only upstream: got %s, want REFUSED", got)
	}

	back := startResolver(t, func(_ string, m *upstream.Msg) *upstream.Msg {
		r, _, err := (&upstream.Client{Timeout: 10 * time.Second}).Exchange(m, *us.Load())
		if err != nil {
			return nil
		}
		return r
	})
	loop := startServer(t, withUpstreams(back))
	us.Store(&loop.address)
	if got := formatResponse(loop.query(t, "udp", "example.com.", upstream.TypeA)); got != "SERVFAIL" {
		t.Errorf("forwarding loop: got %s, want SERVFAIL", got)
	}
	if n := back.queries.Load(); n > 10 {
		t.Errorf("the query looped %d times, want at most 10", n)
	}
}

func TestOnlyLocalClientsMayRecurse(t *testing.T) {
	r := startResolver(t, respondWith(upstream.RcodeSuccess, "@ 300 IN A 192.0.2.1"))
	srv := startServer(t, func(c *dns.Config) {
		withUpstreams(r)(c)
		c.Near = func(client netip.Addr) bool { return client != netip.MustParseAddr("127.0.0.1") }
	}, demoMembers()...)
	for _, network := range []string{"udp", "tcp"} {
		m := srv.query(t, network, "www.example.com.", upstream.TypeA)
		if m.Rcode != upstream.RcodeRefused || m.RecursionAvailable {
			t.Errorf("%s: %v, want REFUSED without recursion", network, m)
		}
		if m := srv.query(t, network, "node1.node.cluster.internal.", upstream.TypeA); len(m.Answer) != 1 || m.RecursionAvailable {
			t.Errorf("%s: %v, want one answer without recursion", network, m)
		}
	}
	if r.queries.Load() != 0 || srv.server.Counters().Refused != 2 {
		t.Errorf("%d upstream queries, counters %+v; want none and 2 refusals", r.queries.Load(), srv.server.Counters())
	}
}
