package link

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

var (
	nodeID  = cluster.ID{0xaa, 1, 2, 3, 4, 5, 0x46, 7, 0x88}
	otherID = cluster.ID{0xbb, 1, 2, 3, 4, 5, 0x46, 7, 0x88}
)

// logBuffer collects log output.
type logBuffer struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// testCA issues identities from one CA.
type testCA struct {
	t         testing.TB
	authority *pki.Authority
}

func newTestCA(t testing.TB) testCA {
	t.Helper()
	a, err := pki.NewAuthority(cluster.ID{1})
	if err != nil {
		t.Fatal(err)
	}
	return testCA{t, a}
}

// config returns the TLS configuration of a node with the ID and role.
func (c testCA) config(id cluster.ID, role pki.Role, protocols ...string) *tls.Config {
	c.t.Helper()
	return c.identity(id, role).TLS(protocols...)
}

// identity creates a node's identity on disk.
func (c testCA) identity(id cluster.ID, role pki.Role) *Identity {
	c.t.Helper()
	key, public, err := pki.NewKey()
	if err != nil {
		c.t.Fatal(err)
	}
	certificate, err := c.authority.Issue(id, role, public, time.Now())
	if err != nil {
		c.t.Fatal(err)
	}
	dir := c.t.TempDir()
	if err := WriteIdentity(dir, c.authority.PEM(), key, certificate); err != nil {
		c.t.Fatal(err)
	}
	identity, err := OpenIdentity(dir)
	if err != nil {
		c.t.Fatal(err)
	}
	return identity
}

// servePort runs a port on a real socket, which allows Raft only for nodeID, and accepts the
// admitted connections.
func servePort(t *testing.T, ca testCA) (address string, raft, http <-chan net.Conn, log *logBuffer) {
	t.Helper()
	return servePortLogging(t, ca, slog.LevelInfo)
}

// servePortLogging is servePort with a log level.
func servePortLogging(t *testing.T, ca testCA, level slog.Level) (address string, raft, http <-chan net.Conn, log *logBuffer) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	log = new(logBuffer)
	w := NewMux(PortConfig{Listener: listener, Identity: ca.identity(otherID, pki.RoleServer),
		MayRaft: func(id cluster.ID) bool { return id == nodeID }, Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: level}))})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	accept := func(q *connQueue) <-chan net.Conn {
		conns := make(chan net.Conn, 10)
		go func() {
			defer close(conns)
			for {
				conn, err := q.Accept()
				if err != nil {
					return
				}
				conns <- conn
			}
		}()
		return conns
	}
	raft, http = accept(w.raft), accept(w.http)
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("run listener: %v", err)
		}
		for conn := range raft {
			conn.Close()
		}
		for conn := range http {
			conn.Close()
		}
	})
	return listener.Addr().String(), raft, http, log
}

// isRefused reports whether the server rejects the connection.
func isRefused(address string, config *tls.Config) bool {
	conn, err := tls.Dial("tcp", address, config)
	if err != nil {
		return true
	}
	defer conn.Close()
	conn.SetReadDeadline(time.Now().Add(10 * time.Second))
	_, err = conn.Read(make([]byte, 1)) // in TLS 1.3 the server's rejection arrives after the client's handshake
	return err != nil && !errors.Is(err, context.DeadlineExceeded) && !strings.Contains(err.Error(), "timeout")
}

func TestPortAdmitsOnlyAuthorizedPeers(t *testing.T) {
	ca, otherCA := newTestCA(t), newTestCA(t)
	address, raft, http, _ := servePort(t, ca)
	for _, c := range []struct {
		name   string
		config *tls.Config
		to     <-chan net.Conn // nil if the connection must be refused
	}{
		{"a member's Raft", ca.config(nodeID, pki.RoleServer, ProtocolRaft), raft},
		{"a server's requests", ca.config(nodeID, pki.RoleServer, ProtocolHTTP1), http},
		{"a client's requests", ca.config(nodeID, pki.RoleClient, ProtocolHTTP1), http},
		{"a client's Raft", ca.config(nodeID, pki.RoleClient, ProtocolRaft), nil},
		{"Raft from a server that is not a member", ca.config(otherID, pki.RoleServer, ProtocolRaft), nil},
		{"another cluster's server", skipVerify(otherCA.config(nodeID, pki.RoleServer, ProtocolRaft)), nil},
		{"another cluster's client", skipVerify(otherCA.config(nodeID, pki.RoleClient, ProtocolHTTP1)), nil},
		{"a protocol of another version", skipVerify(ca.config(nodeID, pki.RoleServer, "raft/2")), nil},
		{"no protocol", skipVerify(ca.config(nodeID, pki.RoleServer)), nil},
		{"no certificate", &tls.Config{InsecureSkipVerify: true, NextProtos: []string{ProtocolHTTP1}}, nil},
		{"old TLS", withTLS12(ca.config(nodeID, pki.RoleServer, ProtocolHTTP1)), nil},
	} {
		if c.to == nil {
			if !isRefused(address, c.config) {
				t.Errorf("%s: accepted, want a refusal", c.name)
			}
			continue
		}
		conn, err := tls.Dial("tcp", address, c.config)
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		(<-c.to).Close()
		conn.Close()
	}
	if len(raft)+len(http) != 0 {
		t.Error("a refused connection was accepted")
	}
}

// skipVerify makes the configuration accept any peer certificate.
func skipVerify(c *tls.Config) *tls.Config {
	c.VerifyConnection = nil
	return c
}

func withTLS12(c *tls.Config) *tls.Config {
	c.MinVersion, c.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	return skipVerify(c)
}

func TestPortIgnoresNonTLSInput(t *testing.T) {
	ca := newTestCA(t)
	address, _, http, log := servePort(t, ca)
	for _, text := range []string{"", "GET / HTTP/1.1\r\nHost: x\r\n\r\n", "\x16\x03\x01\xff\xff" + strings.Repeat("A", 70000),
		"\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00", strings.Repeat("\x00", 1<<16), "SSH-2.0-x\r\n", "\x80\x2e\x01\x03\x01"} {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		io.Copy(conn, bytes.NewReader([]byte(text))) // the server may close the connection early
		conn.(*net.TCPConn).CloseWrite()
		io.Copy(io.Discard, conn)
		conn.Close()
	}
	conn, err := tls.Dial("tcp", address, ca.config(nodeID, pki.RoleClient, ProtocolHTTP1))
	if err != nil {
		t.Fatal(err)
	}
	(<-http).Close()
	conn.Close()
	if log.String() != "" {
		t.Errorf("non-TLS input was logged:\n%s", log)
	}
}

func TestHandshakeLimitIsPerHost(t *testing.T) {
	h := NewConnLimiter(maxHandshakes, maxHandshakesPerHost)
	flooder := netip.MustParseAddr("192.0.2.1")
	for range maxHandshakesPerHost {
		if !h.Enter(flooder) {
			t.Fatal("refused below the limit")
		}
	}
	if h.Enter(flooder) {
		t.Error("no limit per host")
	}
	if other := netip.MustParseAddr("192.0.2.2"); !h.Enter(other) {
		t.Error("one host's handshakes block another host")
	} else {
		h.Leave(other)
	}
	h.Leave(flooder)
	if !h.Enter(flooder) || h.Enter(flooder) {
		t.Error("a finished handshake must free exactly one slot")
	}
	for i := range 2 * maxHandshakes {
		h.Enter(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}))
	}
	if h.total != maxHandshakes {
		t.Errorf("%d handshakes at once, want %d", h.total, maxHandshakes)
	}

	// The connection beyond the limit is closed on accept, not by the handshake timeout.
	ca := newTestCA(t)
	address, _, _, log := servePortLogging(t, ca, slog.LevelDebug)
	var slow []net.Conn
	defer func() {
		for _, conn := range slow {
			conn.Close()
		}
	}()
	for range maxHandshakesPerHost {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		slow = append(slow, conn)
	}
	if !isRefused(address, ca.config(nodeID, pki.RoleClient, ProtocolHTTP1)) {
		t.Error("a connection over the limit was accepted")
	}
	if !strings.Contains(log.String(), "connection refused: too many") {
		t.Errorf("the connection was not refused by the limit:\n%s", log)
	}
}

// Connections for a part of the agent that is not running are eventually closed, so that they do
// not use up their host's handshake limit.
func TestUnacceptedConnectionIsClosed(t *testing.T) {
	t.Parallel()
	ca := newTestCA(t)
	address, _, _, _ := servePort(t, ca) // nothing accepts heartbeats here
	conn, err := tls.Dial("tcp", address, ca.config(nodeID, pki.RoleClient, ProtocolBeat))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("read error = %v, want a closed connection", err)
	}
}

func TestHostsAreCountedByNetwork(t *testing.T) {
	for text, want := range map[string]string{
		"192.0.2.7:1":           "192.0.2.7",
		"[::ffff:192.0.2.7]:1":  "192.0.2.7",
		"[2001:db8:1:2:3::4]:1": "2001:db8:1:2::",
		"[fe80::1%lo]:1":        "fe80::",
	} {
		got := HostOf(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(text)))
		if got.String() != want {
			t.Errorf("host of %s is %s, want %s", text, got, want)
		}
	}
	if got := HostOf(&net.UnixAddr{}); got.IsValid() {
		t.Errorf("host of a unix socket is %s, want none", got)
	}
}
