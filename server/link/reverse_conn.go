// This file reaches nodes behind NAT through reverse connections.

package link

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
)

// A node behind NAT (a "hidden" node) accepts no incoming connections. It therefore keeps idle
// connections open to each server ([Dialer.HoldReverseConn]). To reach the node, a server activates
// one of them, and the roles swap: the server acts as if it had dialed. Other nodes ask a server to
// relay their connection onto one of these (ProtocolVia). They run TLS end to end through the
// relay, so the server can read nothing and both ends authenticate each other.

const (
	// signalIdle is a keep-alive that preserves the NAT mapping. signalActivate means that the
	// connection is in use from now on.
	signalIdle     = 0
	signalActivate = 1

	reverseKeepAliveInterval = 20 * time.Second
	// maxIdleReverseConns limits the idle connections of one node at a server. The oldest are
	// closed first.
	maxIdleReverseConns = 4
	// refillWait is how long after the use of a reverse connection its replacement is expected.
	refillWait = time.Second
	// maxRelayedConns and maxRelayedConnsPerHost limit the connections that a server relays for
	// other nodes.
	maxRelayedConns, maxRelayedConnsPerHost = 512, 128
)

// IdleReverseConns is the number of idle reverse connections that a node behind NAT keeps to each
// server.
const IdleReverseConns = 2

// reverseConns is the pool of idle reverse connections. It is safe for concurrent use.
type reverseConns struct {
	mu      sync.Mutex
	idle    map[cluster.ID][]*reverseConn // newest last
	takenAt map[cluster.ID]time.Time      // when each node's pool was last used
	arrived chan struct{}                 // closed when a connection is added; nil if no caller waits
}

type reverseConn struct {
	mu    sync.Mutex // held during writes
	conn  net.Conn
	taken chan struct{} // closed when the connection is taken from the pool
}

// hold keeps the connection in the pool until it is taken, it breaks, or ctx is done.
func (r *reverseConns) hold(ctx context.Context, id cluster.ID, conn net.Conn) {
	w := &reverseConn{conn: conn, taken: make(chan struct{})}
	r.mu.Lock()
	if r.idle == nil {
		r.idle, r.takenAt = map[cluster.ID][]*reverseConn{}, map[cluster.ID]time.Time{}
	}
	if r.arrived != nil {
		close(r.arrived)
		r.arrived = nil
	}
	all := append(r.idle[id], w)
	if len(all) > maxIdleReverseConns {
		all[0].conn.Close() // its next keep-alive notices
		all = slices.Clone(all[1:])
	}
	r.idle[id] = all
	r.mu.Unlock()
	tick := time.NewTicker(reverseKeepAliveInterval)
	defer tick.Stop()
	for {
		select {
		case <-w.taken:
			return
		case <-tick.C:
			if w.signal(signalIdle) == nil {
				continue
			}
		case <-ctx.Done():
		}
		if r.remove(id, w) {
			conn.Close()
		}
		return
	}
}

// signal writes one signal byte. It skips a keep-alive on a connection that was taken, where it
// would corrupt the stream.
func (c *reverseConn) signal(signal byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if signal == signalIdle {
		select {
		case <-c.taken:
			return nil
		default:
		}
	}
	c.conn.SetWriteDeadline(time.Now().Add(heartbeatTimeout))
	defer c.conn.SetWriteDeadline(time.Time{})
	_, err := c.conn.Write([]byte{signal})
	return err
}

// remove removes the connection from the pool, and reports whether it was there.
func (r *reverseConns) remove(id cluster.ID, w *reverseConn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.Index(r.idle[id], w)
	if i < 0 {
		return false
	}
	r.idle[id] = slices.Delete(slices.Clone(r.idle[id]), i, i+1)
	if len(r.idle[id]) == 0 {
		delete(r.idle, id)
	}
	return true
}

// serves reports whether the node has an idle connection, or is about to replace one.
func (r *reverseConns) serves(id cluster.ID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.idle[id]) > 0 || time.Since(r.takenAt[id]) < refillWait
}

// take activates and returns an idle connection to the node, or nil if there is none.
func (r *reverseConns) take(id cluster.ID) net.Conn {
	for {
		r.mu.Lock()
		all := r.idle[id]
		if len(all) > 0 {
			r.takenAt[id] = time.Now()
		}
		r.mu.Unlock()
		if len(all) == 0 {
			return nil
		}
		w := all[len(all)-1]
		if !r.remove(id, w) {
			continue
		}
		close(w.taken)
		if w.signal(signalActivate) == nil {
			return w.conn
		}
		w.conn.Close()
	}
}

// takeOrWait is like take. If other callers have just emptied the pool, it waits for the node to
// refill it.
func (r *reverseConns) takeOrWait(ctx context.Context, id cluster.ID) net.Conn {
	for ctx.Err() == nil {
		r.mu.Lock()
		if r.arrived == nil {
			r.arrived = make(chan struct{})
		}
		arrived := r.arrived
		r.mu.Unlock()
		if conn := r.take(id); conn != nil {
			return conn
		}
		r.mu.Lock()
		left := time.Until(r.takenAt[id].Add(refillWait))
		r.mu.Unlock()
		if left <= 0 {
			break
		}
		select {
		case <-arrived:
		case <-time.After(left):
		case <-ctx.Done():
		}
	}
	return nil
}

// HoldReverseConn opens a reverse connection to the server and waits until the server activates it.
// It then passes the connection to serve, as if it had been accepted, and returns. An error means
// that the connection is closed.
func (d *Dialer) HoldReverseConn(ctx context.Context, server cluster.ID, serve func(net.Conn)) error {
	conn, err := d.DialNode(ctx, server, ProtocolBack)
	if err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	for {
		buf := make([]byte, 1)
		conn.SetReadDeadline(time.Now().Add(3 * reverseKeepAliveInterval))
		if _, err := conn.Read(buf); err != nil {
			stop()
			conn.Close()
			return fmt.Errorf("hold reverse connection to server %s: %w", server, err)
		}
		if buf[0] == signalActivate {
			break
		}
	}
	if !stop() {
		return ctx.Err()
	}
	conn.SetReadDeadline(time.Time{})
	// Like an accepted connection, it has no TCP user timeout, which would also end a download whose
	// reader pauses. TCP keepalives still detect a dead server.
	if raw := rawSocket(conn); raw != nil {
		swapUserTimeout(raw, 0)
	}
	serve(conn)
	return nil
}

// ServeReverseConns holds the reverse connections of nodes behind NAT and relays other connections to
// them. It runs until ctx is done, and then closes the listener.
func (d *Dialer) ServeReverseConns(ctx context.Context, listener net.Listener) error {
	limiter := NewConnLimiter(maxRelayedConns, maxRelayedConnsPerHost)
	group := new(errgroup.Group)
	defer group.Wait()
	defer context.AfterFunc(ctx, func() { listener.Close() })()
	for {
		conn, err := listener.Accept()
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("accept connections from nodes behind NAT: %w", err)
		}
		secure := Conn{conn.(*tls.Conn)} // [Mux] delivers only TLS connections
		group.Go(func() error {
			if secure.ConnectionState().NegotiatedProtocol == ProtocolBack {
				id, _ := secure.Peer()
				d.reverse.hold(ctx, id, conn)
				return nil
			}
			defer conn.Close()
			host := HostOf(conn.RemoteAddr())
			if limiter.Enter(host) {
				defer limiter.Leave(host)
				d.relay(ctx, conn)
			}
			return nil
		})
	}
}

// relay reads a node ID from the connection, and then copies data to and from that node.
func (d *Dialer) relay(ctx context.Context, conn net.Conn) {
	var id cluster.ID
	conn.SetDeadline(time.Now().Add(dialTimeout))
	if _, err := io.ReadFull(conn, id[:]); err != nil {
		return
	}
	upstream := d.reverse.take(id)
	if upstream == nil {
		if address, known := d.address(id); known {
			limited, cancel := context.WithTimeout(ctx, dialTimeout)
			upstream, _ = d.dial(limited, "tcp", address) // nil after an error
			cancel()
		}
	}
	response := []byte{signalActivate}
	if upstream == nil {
		response[0] = signalIdle
	}
	if _, err := conn.Write(response); err != nil || upstream == nil {
		if upstream != nil {
			upstream.Close()
		}
		return
	}
	conn.SetDeadline(time.Time{})
	closeBoth := func() {
		conn.Close()
		upstream.Close()
	}
	defer closeBoth()
	defer context.AfterFunc(ctx, closeBoth)()
	var other sync.WaitGroup
	defer other.Wait()
	defer closeBoth()
	other.Go(func() {
		io.Copy(upstream, conn)
		closeBoth()
	})
	io.Copy(conn, upstream)
}

// errRelayUnreachable means that the relaying server cannot reach the node either.
var errRelayUnreachable = errors.New("the server cannot reach it either")

// dialReverse connects to a node through a reverse connection to this node or to one of the
// servers. protocol is the ALPN protocol to use with the node.
func (d *Dialer) dialReverse(ctx context.Context, id cluster.ID, protocol string, servers []cluster.ID) (Conn, error) {
	for raw := d.reverse.takeOrWait(ctx, id); raw != nil; raw = d.reverse.takeOrWait(ctx, id) { // some may be broken
		if conn, err := d.handshake(ctx, raw, protocol); err == nil {
			return conn, nil
		}
	}
	err := errRelayUnreachable
	for _, server := range servers {
		var via Conn
		if address, known := d.address(server); !known {
			continue
		} else if via, err = d.DialAddress(ctx, address, ProtocolVia); err != nil {
			continue
		}
		deadline, _ := ctx.Deadline()
		via.SetDeadline(deadline)
		buf := make([]byte, 1)
		if _, err = via.Write(id[:]); err == nil {
			_, err = io.ReadFull(via, buf)
		}
		if err == nil && buf[0] != signalActivate {
			err = errRelayUnreachable
		}
		if err != nil {
			via.Close()
			continue
		}
		via.SetDeadline(time.Time{})
		var conn Conn
		if conn, err = d.handshake(ctx, via, protocol); err == nil {
			return conn, nil
		}
	}
	return Conn{}, err
}
