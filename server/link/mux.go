// This file multiplexes port 4647 by ALPN protocol.

package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/internal/throttle"
	"github.com/cluster/cluster/server/pki"
)

const (
	handshakeTimeout = 5 * time.Second
	// maxHandshakes and maxHandshakesPerHost limit unauthenticated connections. Excess connections
	// are closed immediately, so a host that holds many open blocks only itself.
	maxHandshakes        = 1024
	maxHandshakesPerHost = 32
	// handshakesPerCPU is the rate of handshakes per second, which takes about a quarter of a CPU.
	// Raft's are exempt.
	handshakesPerCPU = 250
)

// Mux is the listener on port 4647. It dispatches connections by the ALPN protocol in the TLS
// handshake.
type Mux struct {
	PortConfig
	raft       *connQueue
	http       *connQueue
	join       *connQueue
	heartbeats *connQueue
	reverse    *connQueue
	handshakes *ConnLimiter // limits unauthenticated connections
	pacer      *throttle.Pacer
}

// PortConfig configures a [Mux].
type PortConfig struct {
	Listener net.Listener // closed when Run returns
	Identity *Identity
	// MayRaft reports whether the server with the ID may open Raft connections. It is nil on a
	// client.
	MayRaft func(cluster.ID) bool
	// Removed reports whether the node was removed from the cluster. nil means that no node was.
	Removed func(cluster.ID) bool
	Logger  *slog.Logger
}

// NewMux returns a [Mux]. It accepts no connections until Run is called.
func NewMux(c PortConfig) *Mux {
	at := c.Listener.Addr()
	return &Mux{PortConfig: c, raft: newConnQueue(at), http: newConnQueue(at), join: newConnQueue(at), heartbeats: newConnQueue(at), reverse: newConnQueue(at), handshakes: NewConnLimiter(maxHandshakes, maxHandshakesPerHost),
		pacer: throttle.New(handshakesPerCPU * runtime.GOMAXPROCS(0))}
}

// Raft returns the listener for Raft connections from permitted servers.
func (m *Mux) Raft() net.Listener { return m.raft }

// HTTP returns the listener for HTTP connections from nodes. They are *tls.Conn with verified
// certificates.
func (m *Mux) HTTP() net.Listener { return m.http }

// Join returns the listener for join and certificate renewal requests, from unauthenticated peers.
// The connections are *tls.Conn, and any peer certificate is unverified.
func (m *Mux) Join() net.Listener { return m.join }

// Heartbeats returns the listener for heartbeat connections, on servers; see [ServeHeartbeats].
func (m *Mux) Heartbeats() net.Listener { return m.heartbeats }

// ReverseConns returns the listener for reverse and relayed connections of nodes behind NAT, on
// servers; see [Dialer.ServeReverseConns].
func (m *Mux) ReverseConns() net.Listener { return m.reverse }

// Serve handles a reverse connection that this node opened, as if it had been accepted.
func (m *Mux) Serve(ctx context.Context, conn net.Conn) {
	m.dispatch(ctx, tls.Server(conn, m.tlsConfig()))
}

// Run accepts connections until ctx is done, and returns when all handshakes have finished.
func (m *Mux) Run(ctx context.Context) error {
	defer m.raft.Close()
	defer m.http.Close()
	defer m.join.Close()
	defer m.heartbeats.Close()
	defer m.reverse.Close()
	stop := context.AfterFunc(ctx, func() { m.Listener.Close() })
	defer stop()
	group := new(errgroup.Group)
	defer group.Wait()
	config := m.tlsConfig()
	for {
		conn, err := m.Listener.Accept()
		if ctx.Err() != nil {
			if err == nil {
				conn.Close()
			}
			return nil
		}
		if errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("accept on %s: %w", m.Listener.Addr(), err)
		}
		if err != nil { // probably out of file descriptors; wait for some to be closed
			m.Logger.Warn("cannot accept connection", "err", err)
			timeutil.Sleep(ctx, 100*time.Millisecond)
			continue
		}
		host := HostOf(conn.RemoteAddr())
		if !m.handshakes.Enter(host) {
			m.Logger.Debug("connection refused: too many unauthenticated connections", "peer", host.String())
			conn.Close()
			continue
		}
		group.Go(func() error {
			defer m.handshakes.Leave(host)
			m.dispatch(ctx, tls.Server(conn, config))
			return nil
		})
	}
}

// dispatch performs the TLS handshake and queues the connection for its protocol. A connection that
// is not accepted in time, because that part of the agent is not running, is closed; otherwise it
// would count as a handshake forever. Failed handshakes are logged only at debug level, because
// they are noise to an operator.
func (m *Mux) dispatch(ctx context.Context, conn *tls.Conn) {
	limited, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := conn.HandshakeContext(limited); err != nil {
		m.Logger.Debug("TLS handshake rejected", "peer", conn.RemoteAddr().String(), "err", err)
		conn.Close()
		return
	}
	protocol := conn.ConnectionState().NegotiatedProtocol
	if protocol == ProtocolJoin {
		m.join.put(limited, conn)
		return
	}
	id, role := Conn{conn}.Peer()
	switch {
	case m.Removed != nil && m.Removed(id):
		m.Logger.Debug("connection refused: the node was removed from the cluster", "node", id, "peer", conn.RemoteAddr().String())
		conn.Close()
	case protocol == ProtocolHTTP1:
		m.http.put(limited, conn)
	case protocol == ProtocolBeat && m.MayRaft != nil:
		m.heartbeats.put(limited, conn)
	case (protocol == ProtocolBack || protocol == ProtocolVia) && m.MayRaft != nil:
		m.reverse.put(limited, conn)
	case protocol == ProtocolRaft && role == pki.RoleServer && m.MayRaft != nil && m.MayRaft(id):
		m.raft.put(limited, conn)
	default:
		m.Logger.Warn("connection refused: not a server of this cluster", "node", id, "protocol", protocol)
		conn.Close()
	}
}

// tlsConfig returns a configuration that requires a cluster certificate, except for the join
// protocol.
func (m *Mux) tlsConfig() *tls.Config {
	members := m.Identity.TLS(ProtocolRaft, ProtocolHTTP1, ProtocolBeat, ProtocolBack, ProtocolVia)
	joinConfig := &tls.Config{
		MinVersion:     tls.VersionTLS13,
		NextProtos:     []string{ProtocolJoin},
		ClientAuth:     tls.RequestClientCert,
		GetCertificate: m.Identity.certWithCA,
	}
	config := members.Clone()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if !slices.Contains(hello.SupportedProtos, ProtocolRaft) {
			m.pacer.Wait(hello.Context())
		}
		if slices.Equal(hello.SupportedProtos, []string{ProtocolJoin}) {
			return joinConfig, nil
		}
		return members, nil
	}
	return config
}

// connQueue is a net.Listener whose connections are supplied by put.
type connQueue struct {
	address net.Addr
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func newConnQueue(address net.Addr) *connQueue {
	return &connQueue{address: address, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// put waits until the connection is accepted. It closes the connection if the queue is closed or
// ctx is done first.
func (q *connQueue) put(ctx context.Context, conn net.Conn) {
	select {
	case q.conns <- conn:
	case <-q.closed:
		conn.Close()
	case <-ctx.Done():
		conn.Close()
	}
}

// Accept waits for the next connection. It returns net.ErrClosed after Close.
func (q *connQueue) Accept() (net.Conn, error) {
	select {
	case conn := <-q.conns:
		return conn, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

// Close unblocks Accept. It may be called several times.
func (q *connQueue) Close() error {
	q.once.Do(func() { close(q.closed) })
	return nil
}

// Addr returns the address of the underlying listener.
func (q *connQueue) Addr() net.Addr { return q.address }
