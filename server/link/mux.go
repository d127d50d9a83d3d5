package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/pki"
)

const (
	handshakeTimeout = 5 * time.Second
	// maxHandshakes and maxHandshakesPerHost bound connections that have not yet shown who they are. What comes
	// beyond them is closed at once: who keeps many open shuts out nobody but himself.
	maxHandshakes        = 1024
	maxHandshakesPerHost = 32
)

// Port is port 4647: one listener, split by what the peer asks for in its TLS handshake.
type Port struct {
	PortConfig
	raft       *connQueue
	http       *connQueue
	join       *connQueue
	heartbeats *connQueue
	reverse    *connQueue
	handshakes *Crowd // who has not yet shown who it is
}

// PortConfig is what a Port is made of.
type PortConfig struct {
	Listener net.Listener // closed when Run returns
	Identity *Identity
	// MayRaft says whether a server of that ID may speak Raft to us; nil: we are no server.
	MayRaft func(cluster.ID) bool
	// Removed says whether the node of that ID is none of the cluster any more; nil: nobody was removed.
	Removed func(cluster.ID) bool
	Logger  *slog.Logger
}

// NewPort makes a port that accepts nothing before Run.
func NewPort(c PortConfig) *Port {
	at := c.Listener.Addr()
	return &Port{PortConfig: c, raft: newConnQueue(at), http: newConnQueue(at), join: newConnQueue(at), heartbeats: newConnQueue(at), reverse: newConnQueue(at), handshakes: NewCrowd(maxHandshakes, maxHandshakesPerHost)}
}

// Raft hands out connections of servers that may speak Raft to us.
func (p *Port) Raft() net.Listener { return p.raft }

// HTTP hands out connections of nodes that speak HTTP. They are *tls.Conn whose certificates are verified.
func (p *Port) HTTP() net.Listener { return p.http }

// Join hands out connections of those who want to join or to renew a certificate: whoever that is. They are *tls.Conn; a
// certificate that the peer shows has not been verified.
func (p *Port) Join() net.Listener { return p.join }

// Beats hands out connections of nodes that renew their leases, on servers; see ServeBeats.
func (p *Port) Beats() net.Listener { return p.heartbeats }

// Hidden hands out connections from and for nodes to which nobody connects, on servers; see Dialer.ServeHidden.
func (p *Port) Hidden() net.Listener { return p.reverse }

// Serve takes in a connection that this node made itself, to be asked on it, as if it had come from there.
func (p *Port) Serve(ctx context.Context, conn net.Conn) {
	p.dispatch(ctx, tls.Server(conn, p.tlsConfig()))
}

// Run accepts until ctx ends, and returns when every handshake going on has ended.
func (p *Port) Run(ctx context.Context) error {
	defer p.raft.Close()
	defer p.http.Close()
	defer p.join.Close()
	defer p.heartbeats.Close()
	defer p.reverse.Close()
	stop := context.AfterFunc(ctx, func() { p.Listener.Close() })
	defer stop()
	group := new(errgroup.Group)
	defer group.Wait()
	config := p.tlsConfig()
	for {
		conn, err := p.Listener.Accept()
		if ctx.Err() != nil {
			if err == nil {
				conn.Close()
			}
			return nil
		}
		if errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("accept on %s: %w", p.Listener.Addr(), err)
		}
		if err != nil { // out of descriptors, most likely: give others time to close some
			p.Logger.Warn("cannot accept connection", "err", err)
			select {
			case <-time.After(100 * time.Millisecond):
			case <-ctx.Done():
			}
			continue
		}
		host := HostOf(conn.RemoteAddr())
		if !p.handshakes.Enter(host) {
			p.Logger.Debug("connection refused: too many unauthenticated connections", "peer", host.String())
			conn.Close()
			continue
		}
		group.Go(func() error {
			defer p.handshakes.Leave(host)
			p.dispatch(ctx, tls.Server(conn, config))
			return nil
		})
	}
}

// dispatch shakes hands and hands the connection to whoever speaks its protocol; one that nobody takes in time (its part of the
// agent does not work now) is closed, or it would count as a handshake for ever. Whatever comes from outside instead of a
// handshake is of no interest to an operator.
func (p *Port) dispatch(ctx context.Context, conn *tls.Conn) {
	limited, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	if err := conn.HandshakeContext(limited); err != nil {
		p.Logger.Debug("TLS handshake rejected", "peer", conn.RemoteAddr().String(), "err", err)
		conn.Close()
		return
	}
	protocol := conn.ConnectionState().NegotiatedProtocol
	if protocol == ProtocolJoin {
		p.join.put(limited, conn)
		return
	}
	id, role := Conn{conn}.Peer()
	switch {
	case p.Removed != nil && p.Removed(id):
		p.Logger.Debug("connection refused: the node was removed from the cluster", "node", id, "peer", conn.RemoteAddr().String())
		conn.Close()
	case protocol == ProtocolHTTP1:
		p.http.put(limited, conn)
	case protocol == ProtocolBeat && p.MayRaft != nil:
		p.heartbeats.put(limited, conn)
	case (protocol == ProtocolBack || protocol == ProtocolVia) && p.MayRaft != nil:
		p.reverse.put(limited, conn)
	case protocol == ProtocolRaft && role == pki.RoleServer && p.MayRaft != nil && p.MayRaft(id):
		p.raft.put(limited, conn)
	default:
		p.Logger.Warn("connection refused: not a server of this cluster", "node", id, "protocol", protocol)
		conn.Close()
	}
}

// tlsConfig asks for a certificate of the cluster, except from those who want to join.
func (p *Port) tlsConfig() *tls.Config {
	members := p.Identity.TLS(ProtocolRaft, ProtocolHTTP1, ProtocolBeat, ProtocolBack, ProtocolVia)
	joinConfig := &tls.Config{
		MinVersion:     tls.VersionTLS13,
		NextProtos:     []string{ProtocolJoin},
		ClientAuth:     tls.RequestClientCert,
		GetCertificate: p.Identity.certWithCA,
	}
	config := members.Clone()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if slices.Equal(hello.SupportedProtos, []string{ProtocolJoin}) {
			return joinConfig, nil
		}
		return members, nil
	}
	return config
}

// connQueue is a net.Listener whose connections are put in by somebody else.
type connQueue struct {
	address net.Addr
	conns   chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func newConnQueue(address net.Addr) *connQueue {
	return &connQueue{address: address, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// put waits until somebody accepts the connection, or closes it when the queue is closed or ctx ends.
func (q *connQueue) put(ctx context.Context, conn net.Conn) {
	select {
	case q.conns <- conn:
	case <-q.closed:
		conn.Close()
	case <-ctx.Done():
		conn.Close()
	}
}

// Accept waits for the next connection; net.ErrClosed after Close.
func (q *connQueue) Accept() (net.Conn, error) {
	select {
	case conn := <-q.conns:
		return conn, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

// Close ends Accept. It may be called several times.
func (q *connQueue) Close() error {
	q.once.Do(func() { close(q.closed) })
	return nil
}

// Addr is the address that the connections come in at.
func (q *connQueue) Addr() net.Addr { return q.address }
