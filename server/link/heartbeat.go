package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
)

const (
	// heartbeatTimeout is how long a heartbeat may take before it is sent anew over a new connection: on a bad line TCP waits
	// longer and longer.
	heartbeatTimeout = 1500 * time.Millisecond
	// heartbeatIdleTimeout is how long a server keeps a connection on which nothing comes.
	heartbeatIdleTimeout = 30 * time.Second
)

// Standing is what a server thinks of a node that renewed its lease with it. It travels as one byte.
type Standing struct {
	Status  string // cluster.NodeStatus…, "" if the server does not know the node (yet)
	Leader  bool   // it is the opinion of the leader, which alone counts
	Unknown bool   // the leader does not know the node: it must register
	Passed  bool   // the leader was told by the server that was asked, and has renewed the lease for that
}

// wireStatuses are the statuses as they travel. A number, once released, keeps its meaning.
var wireStatuses = []string{"", cluster.NodeStatusInitializing, cluster.NodeStatusReady, cluster.NodeStatusDown, cluster.NodeStatusDisconnected}

const (
	opRenew         = 1 // renew my lease with you
	opRenewAndRelay = 2 // and with the leader, which I do not reach. Servers of older releases end the connection
	flagLeader      = 0x80
	flagUnknown     = 0x40
	flagRelayed     = 0x20
	statusMask      = 0x1f
)

func (s Standing) encode() byte {
	var b byte
	for i, status := range wireStatuses {
		if status == s.Status {
			b = byte(i)
		}
	}
	if s.Leader {
		b |= flagLeader
	}
	if s.Unknown {
		b |= flagUnknown
	}
	if s.Passed {
		b |= flagRelayed
	}
	return b
}

func decodeHeartbeatReply(b byte) Standing {
	s := Standing{Leader: b&flagLeader != 0, Unknown: b&flagUnknown != 0, Passed: b&flagRelayed != 0}
	if i := int(b & statusMask); i < len(wireStatuses) {
		s.Status = wireStatuses[i]
	}
	return s
}

// Renew renews a node's lease with this server; with pass, which a node asks for that does not reach the leader, with the leader
// too. It is called concurrently for different nodes. An error ends the connection, and the node tries again.
type Renew func(ctx context.Context, node cluster.ID, relay bool) (Standing, error)

// ServeBeats answers heartbeats on the connections of the listener until ctx ends, and closes it.
func ServeBeats(ctx context.Context, listener net.Listener, renew Renew) error {
	var hosts heartbeatConns
	group := new(errgroup.Group)
	defer group.Wait()
	defer hosts.closeAll()
	defer context.AfterFunc(ctx, func() {
		listener.Close()
		hosts.closeAll()
	})()
	for {
		conn, err := listener.Accept()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("accept heartbeats: %w", err)
		}
		id, _ := Conn{conn.(*tls.Conn)}.Peer() // Port puts in nothing else
		if !hosts.replace(id, conn) {
			conn.Close()
			continue
		}
		group.Go(func() error {
			defer hosts.remove(id, conn)
			serveHeartbeatConn(ctx, conn, id, renew)
			return nil
		})
	}
}

func serveHeartbeatConn(ctx context.Context, conn net.Conn, id cluster.ID, renew Renew) {
	buf := make([]byte, 1)
	for ctx.Err() == nil {
		conn.SetDeadline(time.Now().Add(heartbeatIdleTimeout))
		if _, err := conn.Read(buf); err != nil || buf[0] != opRenew && buf[0] != opRenewAndRelay {
			return
		}
		reply, err := renew(ctx, id, buf[0] == opRenewAndRelay)
		if err != nil {
			return
		}
		buf[0] = reply.encode()
		if _, err := conn.Write(buf); err != nil {
			return
		}
	}
}

// heartbeatConns are the connections for heartbeats, one of each node: a new one replaces the last.
type heartbeatConns struct {
	mu     sync.Mutex // guards what follows
	conns  map[cluster.ID]net.Conn
	closed bool
}

func (h *heartbeatConns) replace(id cluster.ID, conn net.Conn) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return false
	}
	if h.conns == nil {
		h.conns = map[cluster.ID]net.Conn{}
	}
	if last := h.conns[id]; last != nil {
		last.Close()
	}
	h.conns[id] = conn
	return true
}

func (h *heartbeatConns) remove(id cluster.ID, conn net.Conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	conn.Close()
	if h.conns[id] == conn {
		delete(h.conns, id)
	}
}

func (h *heartbeatConns) closeAll() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
	for _, conn := range h.conns {
		conn.Close()
	}
}

// Beater renews a node's lease with one server, over a connection of its own that it keeps. It is for one caller at a time.
type Beater struct {
	dialer *Dialer
	server cluster.ID
	conn   net.Conn // nil: to be dialed
}

// Beater makes one for the server; it does not connect.
func (d *Dialer) Beater(server cluster.ID) *Beater { return &Beater{dialer: d, server: server} }

// Beat renews the lease; with pass also with the leader if that is another server, which the node does not reach. A connection on
// which nothing came back in time is not used again.
func (b *Beater) Beat(ctx context.Context, relay bool) (Standing, error) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	op := byte(opRenew)
	if relay {
		op = opRenewAndRelay
	}
	reply, err := b.roundTrip(ctx, op)
	if relay && errors.Is(err, io.EOF) { // a server of an older release, most likely
		b.Close()
		reply, err = b.roundTrip(ctx, opRenew)
	}
	if err != nil {
		b.Close()
		return Standing{}, cluster.Errorf(cluster.CodeUnavailable, "renew lease with server %s: %w", b.server, err)
	}
	return reply, nil
}

func (b *Beater) roundTrip(ctx context.Context, op byte) (Standing, error) {
	if b.conn == nil {
		conn, err := b.dialer.DialNode(ctx, b.server, ProtocolBeat)
		if err != nil {
			return Standing{}, err
		}
		b.conn = conn
	}
	deadline, _ := ctx.Deadline()
	b.conn.SetDeadline(deadline)
	buf := []byte{op}
	if _, err := b.conn.Write(buf); err != nil {
		return Standing{}, err
	}
	if _, err := b.conn.Read(buf); err != nil {
		return Standing{}, err
	}
	return decodeHeartbeatReply(buf[0]), nil
}

// Close ends the connection; the next Beat makes a new one.
func (b *Beater) Close() {
	if b.conn != nil {
		b.conn.Close()
		b.conn = nil
	}
}
