// This file implements the heartbeat protocol, with which nodes renew their leases.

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
	// heartbeatTimeout is how long a heartbeat may take before it is retried on a new connection.
	// On a lossy link, TCP backs off exponentially.
	heartbeatTimeout = 1500 * time.Millisecond
	// heartbeatIdleTimeout is how long a server keeps an idle heartbeat connection.
	heartbeatIdleTimeout = 30 * time.Second
	// nodesPerIntervalStep is the number of nodes for each second between a node's heartbeats.
	nodesPerIntervalStep = 1000
)

// HeartbeatReply is a server's reply to a heartbeat: its view of the node. It is encoded in one byte.
type HeartbeatReply struct {
	Status  string // a cluster.NodeStatus constant, or "" if the server does not know the node
	Leader  bool   // the reply is the leader's, the only authoritative one
	Unknown bool   // the leader does not know the node, which must register
	Passed  bool   // the heartbeat was relayed to the leader, which renewed the lease
}

// wireStatuses maps wire numbers to statuses. A released number never changes its meaning.
var wireStatuses = []string{"", cluster.NodeStatusInitializing, cluster.NodeStatusReady, cluster.NodeStatusDown, cluster.NodeStatusDisconnected}

const (
	opRenew         = 1 // renew the lease with this server
	opRenewAndRelay = 2 // also relay to the leader; servers of older releases close the connection
	flagLeader      = 0x80
	flagUnknown     = 0x40
	flagRelayed     = 0x20
	statusMask      = 0x1f
)

func (r HeartbeatReply) encode() byte {
	var b byte
	for i, status := range wireStatuses {
		if status == r.Status {
			b = byte(i)
		}
	}
	if r.Leader {
		b |= flagLeader
	}
	if r.Unknown {
		b |= flagUnknown
	}
	if r.Passed {
		b |= flagRelayed
	}
	return b
}

func decodeHeartbeatReply(b byte) HeartbeatReply {
	s := HeartbeatReply{Leader: b&flagLeader != 0, Unknown: b&flagUnknown != 0, Passed: b&flagRelayed != 0}
	if i := int(b & statusMask); i < len(wireStatuses) {
		s.Status = wireStatuses[i]
	}
	return s
}

// Renew renews a node's lease with this server. If relay is set, because the node cannot reach the
// leader, it also renews it with the leader. It is called concurrently for different nodes. An
// error closes the connection, and the node retries.
type Renew func(ctx context.Context, node cluster.ID, relay bool) (HeartbeatReply, error)

// ServeHeartbeats serves heartbeats on the listener until ctx is done, and then closes it.
func ServeHeartbeats(ctx context.Context, listener net.Listener, renew Renew) error {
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
		id, _ := Conn{conn.(*tls.Conn)}.Peer() // [Mux] delivers only TLS connections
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

// heartbeatConns holds one heartbeat connection per node. A new connection replaces the previous
// one.
type heartbeatConns struct {
	mu     sync.Mutex // guards the fields below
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

// HeartbeatClient sends a node's heartbeats to one server, over a dedicated persistent connection.
// It is not safe for concurrent use.
type HeartbeatClient struct {
	dialer *Dialer
	server cluster.ID
	conn   net.Conn // nil until dialed
}

// HeartbeatClient returns a heartbeat client for the server. It does not connect yet.
func (d *Dialer) HeartbeatClient(server cluster.ID) *HeartbeatClient {
	return &HeartbeatClient{dialer: d, server: server}
}

// HeartbeatTimes returns the time between a node's heartbeats, and the timeout of one, in a cluster
// of the current size. The leader gets at most 2,000 a second, and a lease lasts at least two
// intervals.
func (d *Dialer) HeartbeatTimes() (interval, timeout time.Duration) {
	return time.Second * time.Duration(max(1, d.size()/nodesPerIntervalStep)), d.scaled(heartbeatTimeout)
}

// Beat renews the lease. If relay is set and another server is the leader, the server relays the
// heartbeat to it. A connection that timed out is not reused.
func (c *HeartbeatClient) Beat(ctx context.Context, relay bool) (HeartbeatReply, error) {
	ctx, cancel := context.WithTimeout(ctx, c.dialer.scaled(heartbeatTimeout))
	defer cancel()
	op := byte(opRenew)
	if relay {
		op = opRenewAndRelay
	}
	reply, err := c.roundTrip(ctx, op)
	if relay && errors.Is(err, io.EOF) { // probably a server of an older release
		c.Close()
		reply, err = c.roundTrip(ctx, opRenew)
	}
	if err != nil {
		c.Close()
		return HeartbeatReply{}, cluster.Errorf(cluster.CodeUnavailable, "renew lease with server %s: %w", c.server, err)
	}
	return reply, nil
}

func (c *HeartbeatClient) roundTrip(ctx context.Context, op byte) (HeartbeatReply, error) {
	deadline, _ := ctx.Deadline()
	if c.conn == nil {
		deadline = deadline.Add(c.dialer.extension()) // as for the handshake
		conn, err := c.dialer.DialNode(ctx, c.server, ProtocolBeat)
		if err != nil {
			return HeartbeatReply{}, err
		}
		c.conn = conn
	}
	c.conn.SetDeadline(deadline)
	buf := []byte{op}
	if _, err := c.conn.Write(buf); err != nil {
		return HeartbeatReply{}, err
	}
	if _, err := c.conn.Read(buf); err != nil {
		return HeartbeatReply{}, err
	}
	return decodeHeartbeatReply(buf[0]), nil
}

// Close closes the connection. The next Beat opens a new one.
func (c *HeartbeatClient) Close() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}
