package dns_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	upstream "github.com/miekg/dns"

	"github.com/cluster/cluster/agent/dns"
	"github.com/cluster/cluster/cluster"
)

// manyMembers returns n nodes that each run the service web.
func manyMembers(n int) []cluster.Member {
	var members []cluster.Member
	for i := range n {
		members = append(members, member(i+1, cluster.Endpoint{Service: "web", Port: 80}))
	}
	return members
}

func TestLargeResponseIsTruncatedOverUDP(t *testing.T) {
	srv := startServer(t, nil, manyMembers(300)...)
	for _, test := range []struct {
		kind uint16
		size uint16 // 0 means no EDNS
		most int
	}{{upstream.TypeA, 0, 512}, {upstream.TypeA, 100, 512}, {upstream.TypeA, 800, 800}, {upstream.TypeA, 4096, 1232}, {upstream.TypeSRV, 1232, 1232}} {
		m := &upstream.Msg{}
		m.SetQuestion("web.cluster.internal.", test.kind)
		if test.size > 0 {
			m.SetEdns0(test.size, true)
		}
		r := srv.exchange(t, "udp", m)
		r.Compress = true
		if !r.Truncated || len(r.Answer) == 0 || r.Len() > test.most {
			t.Errorf("size %d: truncated %v with %d answers, want a truncated response of at most %d bytes", test.size, r.Truncated, len(r.Answer), test.most)
		}
		if opt := r.IsEdns0(); (opt != nil) != (test.size > 0) || opt != nil && !opt.Do() {
			t.Errorf("size %d: EDNS is %v, want it echoed only if the query had it", test.size, opt)
		}
		if r := srv.exchange(t, "tcp", m); r.Truncated || len(r.Answer) != 300 {
			t.Errorf("over TCP: truncated %v with %d answers, want all 300", r.Truncated, len(r.Answer))
		}
	}
	if got := srv.server.Counters().Truncated; got != 5 {
		t.Errorf("truncated responses = %d, want 5", got)
	}
}

func TestSmallResponseFitsWithoutEDNS(t *testing.T) {
	srv := startServer(t, nil, manyMembers(20)...)
	m := srv.query(t, "udp", "web.cluster.internal.", upstream.TypeA)
	if m.Truncated || len(m.Answer) != 20 {
		t.Errorf("truncated %v with %d answers, want all 20", m.Truncated, len(m.Answer))
	}
}

// sendRaw sends a packet and returns the response, or nil if none arrives before the response to a
// follow-up query.
func (s *testServer) sendRaw(t testing.TB, packet []byte) []byte {
	t.Helper()
	conn, err := net.Dial("udp", s.address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	last := &upstream.Msg{}
	last.SetQuestion("last.cluster.internal.", upstream.TypeA)
	last.Id = 0xbeef
	question, _ := last.Pack()
	conn.Write(packet)
	conn.Write(question)
	answer := make([]byte, 4096)
	n, err := conn.Read(answer)
	if err != nil {
		t.Fatal(err)
	}
	if binary.BigEndian.Uint16(answer) == 0xbeef {
		return nil
	}
	return answer[:n]
}

func TestMalformedQueries(t *testing.T) {
	srv := startServer(t, nil, demoMembers()...)
	question := func(change func(*upstream.Msg)) []byte {
		m := &upstream.Msg{}
		m.SetQuestion("web.cluster.internal.", upstream.TypeA)
		change(m)
		packet, err := m.Pack()
		if err != nil {
			t.Fatal(err)
		}
		return packet
	}
	none := -1
	for _, test := range []struct {
		name   string
		packet []byte
		rcode  int
	}{
		{"nothing", []byte{}, none},
		{"half a header", make([]byte, 11), none},
		{"an answer", question(func(m *upstream.Msg) { m.Response = true }), none},
		{"an update", question(func(m *upstream.Msg) { m.Opcode = upstream.OpcodeUpdate }), upstream.RcodeNotImplemented},
		{"no question", question(func(m *upstream.Msg) { m.Question = nil }), upstream.RcodeFormatError},
		{"two questions", question(func(m *upstream.Msg) { m.Question = slices.Repeat(m.Question, 2) }), upstream.RcodeFormatError},
		{"half a question", question(func(*upstream.Msg) {})[:20], upstream.RcodeFormatError},
		{"a pointer as name", append(make([]byte, 5), 1, 0, 0, 0, 0, 0, 0, 0xc0, 12, 0, 1, 0, 1), upstream.RcodeFormatError},
		{"another class", question(func(m *upstream.Msg) { m.Question[0].Qclass = upstream.ClassCHAOS }), upstream.RcodeRefused},
		{"two OPT", question(func(m *upstream.Msg) { m.SetEdns0(1232, false); m.Extra = slices.Repeat(m.Extra, 2) }), upstream.RcodeFormatError},
		{"garbage behind a question", append(question(func(*upstream.Msg) {}), 1, 2, 3), upstream.RcodeSuccess},
		{"another EDNS", question(func(m *upstream.Msg) { m.SetEdns0(1232, false); m.IsEdns0().SetVersion(1) }), upstream.RcodeBadVers},
	} {
		answer := srv.sendRaw(t, test.packet)
		if answer == nil {
			if test.rcode != none {
				t.Errorf("%s: no answer", test.name)
			}
			continue
		}
		m := &upstream.Msg{}
		if err := m.Unpack(answer); err != nil || m.Rcode != test.rcode || !m.Response {
			t.Errorf("%s: %v, %v; want rcode %d", test.name, m, err, test.rcode)
		}
	}
}

func TestTCPPipelining(t *testing.T) {
	srv := startServer(t, nil, demoMembers()...)
	conn, err := upstream.Dial("tcp", srv.address)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(10 * time.Second))
	for n := range 20 { // send all queries before reading
		m := &upstream.Msg{}
		m.SetQuestion(fmt.Sprintf("node%d.node.cluster.internal.", n%5), upstream.TypeA)
		m.Id = uint16(n)
		if err := conn.WriteMsg(m); err != nil {
			t.Fatal(err)
		}
	}
	for n := range 20 {
		m, err := conn.ReadMsg()
		if err != nil || m.Id != uint16(n) {
			t.Fatalf("answer %d: %v, %v; want the query's ID", n, m, err)
		}
	}
}

func TestPerHostConnectionLimit(t *testing.T) {
	srv := startServer(t, nil, demoMembers()...)
	var open []net.Conn
	for range 100 {
		conn, err := net.Dial("tcp", srv.address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		open = append(open, conn)
	}
	waitFor(t, "excess connections are closed", func() bool { return srv.server.Counters().Dropped == 36 })
	for _, conn := range open {
		conn.Close()
	}
	waitFor(t, "connections are accepted again", func() bool {
		m := &upstream.Msg{}
		m.SetQuestion("web.cluster.internal.", upstream.TypeA)
		r, _, err := (&upstream.Client{Net: "tcp"}).Exchange(m, srv.address)
		return err == nil && len(r.Answer) == 2
	})
}

func TestGarbageClosesTCPConnection(t *testing.T) {
	srv := startServer(t, nil, demoMembers()...)
	for _, garbage := range []string{"\xff\xff", "\x00\x00", "\x00\x05hello", "GET / HTTP/1.1\r\n\r\n"} {
		conn, err := net.Dial("tcp", srv.address)
		if err != nil {
			t.Fatal(err)
		}
		conn.SetDeadline(time.Now().Add(10 * time.Second))
		io.WriteString(conn, garbage)
		if n, err := io.Copy(io.Discard, conn); err != nil && !strings.Contains(err.Error(), "reset") || n != 0 {
			t.Errorf("%q: %d bytes, %v; want a closed connection without data", garbage, n, err)
		}
		conn.Close()
	}
}

// Clients reject responses from an address that they did not query.
func TestWildcardListenerRepliesFromQueriedAddress(t *testing.T) {
	for _, listen := range []string{"0.0.0.0:0", "[::]:0"} {
		srv := startServer(t, func(c *dns.Config) { c.Listen = []string{listen} }, demoMembers()...)
		_, port, _ := net.SplitHostPort(srv.address)
		hosts := []string{"127.0.0.1", "127.0.0.9"}
		if listen == "[::]:0" {
			hosts = append(hosts, "::1")
		}
		for _, host := range hosts {
			srv.address = net.JoinHostPort(host, port)
			if got := formatResponse(srv.query(t, "udp", "node1.node.cluster.internal.", upstream.TypeA)); got != "NOERROR A 10.0.0.1" {
				t.Errorf("%s: %s, want NOERROR A 10.0.0.1", srv.address, got)
			}
		}
	}
}

func TestOpenFailsIfPortInUse(t *testing.T) {
	srv := startServer(t, nil, demoMembers()...)
	if _, err := dns.Open(dns.Config{Listen: []string{srv.address}, Catalog: srv.catalog.Load}); err == nil || !strings.Contains(err.Error(), "address already in use") {
		t.Errorf("a second server: %v, want \"address already in use\"", err)
	}
}

// Listen works before and during Run, and fails afterwards.
func TestListenAddsAddresses(t *testing.T) {
	srv := startServer(t, nil, demoMembers()...)
	server, err := dns.Open(dns.Config{Listen: []string{"127.0.0.1:0"}, Catalog: srv.catalog.Load})
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Listen("127.0.0.2:0"); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- server.Run(ctx) }()
	var many sync.WaitGroup
	for n := range 20 {
		many.Go(func() {
			if err := server.Listen(fmt.Sprintf("127.0.0.%d:0", 3+n)); err != nil {
				t.Error(err)
			}
		})
	}
	many.Wait()
	if err := server.Listen(srv.address); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("listen on a used address: error = %v, want EADDRINUSE", err)
	}
	all := server.Addresses()
	if len(all) != 22 {
		t.Errorf("listen addresses = %v, want 22", all)
	}
	for _, at := range all {
		srv.address = at.String()
		for _, network := range []string{"udp", "tcp"} {
			if got := formatResponse(srv.query(t, network, "node1.node.cluster.internal.", upstream.TypeA)); got != "NOERROR A 10.0.0.1" {
				t.Errorf("%s on %s: %s, want NOERROR A 10.0.0.1", at, network, got)
			}
		}
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if err := server.Listen("127.0.0.1:0"); !errors.Is(err, net.ErrClosed) {
		t.Errorf("listen after shutdown: error = %v, want ErrClosed", err)
	}
}

func TestProvidedSocketsAreServed(t *testing.T) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	// Wrapping the socket in another type disables batching.
	srv := startServer(t, func(c *dns.Config) { c.Listen, c.Packets = nil, []net.PacketConn{struct{ net.PacketConn }{conn}} }, demoMembers()...)
	srv.address = conn.LocalAddr().String()
	if got := formatResponse(srv.query(t, "udp", "node1.node.cluster.internal.", upstream.TypeA)); got != "NOERROR A 10.0.0.1" {
		t.Error(got)
	}
}

// FuzzPacket sends arbitrary packets. The server must survive and send only responses that other
// implementations can parse.
func FuzzPacket(f *testing.F) {
	srv := startServer(f, func(c *dns.Config) { c.Near = func(netip.Addr) bool { return false } }, demoMembers()...)
	for name := range strings.FieldsSeq("web.cluster.internal. _web._tcp.cluster.internal. v1.tag.web.team.ns.cluster.internal. 1.0.0.10.in-addr.arpa. . example.com.") {
		m := &upstream.Msg{}
		m.SetQuestion(name, upstream.TypeSRV)
		packet, _ := m.Pack()
		f.Add(packet)
		m.SetEdns0(1232, true)
		packet, _ = m.Pack()
		f.Add(packet)
	}
	f.Fuzz(func(t *testing.T, packet []byte) {
		if len(packet) > 1<<15 || len(packet) > 1 && packet[0] == 0xbe && packet[1] == 0xef {
			return
		}
		answer := srv.sendRaw(t, packet)
		if answer == nil {
			return
		}
		m := &upstream.Msg{}
		if err := m.Unpack(answer); err != nil {
			t.Fatalf("query %x: invalid response %x: %v", packet, answer, err)
		}
		if !m.Response || m.Id != binary.BigEndian.Uint16(packet) || len(answer) > 1232 {
			t.Fatalf("query %x: got %v, want a response with its ID and at most 1232 bytes", packet, m)
		}
	})
}
