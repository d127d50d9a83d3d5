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

// A node behind a router that translates addresses (NAT) and lets nothing in is hidden: nobody connects to it. So it connects to each server and waits there (Await).
// When the server wants to reach it, it says so on such a connection, and the two change places: the server asks, as if it had connected. Other nodes have
// a server join their connection with one of these (ProtocolVia). They speak TLS with the hidden node through it, so the server reads nothing, and both ends
// know who is there.

const (
	// signalIdle says that a connection is only waiting, so that routers go on knowing it; wanted that it is used from now on.
	signalIdle     = 0
	signalActivate = 1

	reverseKeepAliveInterval = 20 * time.Second
	// maxIdleReverseConns is how many connections of one node wait at a server. Of more the oldest end.
	maxIdleReverseConns = 4
	// maxRelayedConns is how many connections a server carries for others, and of one host.
	maxRelayedConns, maxRelayedConnsPerHost = 512, 128
)

// Waiting is how many connections a hidden node has wait at each server.
const Waiting = 2

// reverseConns are the connections that wait. It may be used concurrently.
type reverseConns struct {
	mu   sync.Mutex
	idle map[cluster.ID][]*reverseConn // the newest last
}

type reverseConn struct {
	mu    sync.Mutex // held while something is written
	conn  net.Conn
	taken chan struct{} // closed when the connection is another's
}

// hold has the connection wait until somebody takes it, it breaks or ctx ends.
func (r *reverseConns) hold(ctx context.Context, id cluster.ID, conn net.Conn) {
	w := &reverseConn{conn: conn, taken: make(chan struct{})}
	r.mu.Lock()
	if r.idle == nil {
		r.idle = map[cluster.ID][]*reverseConn{}
	}
	all := append(r.idle[id], w)
	if len(all) > maxIdleReverseConns {
		all[0].conn.Close() // its next word finds out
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

// signal writes a word, but none of waiting on a connection that is another's: it would be in the way of what that says.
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

// remove reports whether the connection was waiting until now.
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

// hasIdle reports whether a connection of the node waits.
func (r *reverseConns) hasIdle(id cluster.ID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.idle[id]) > 0
}

// take is a connection to the node on which it expects to be asked, nil if none waits.
func (r *reverseConns) take(id cluster.ID) net.Conn {
	for {
		r.mu.Lock()
		all := r.idle[id]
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

// Await connects to the server and waits until that wants to reach this node, then gives the connection to serve, which is called as if it had come from
// there, and returns. An error says that there is no connection any more.
func (d *Dialer) Await(ctx context.Context, server cluster.ID, serve func(net.Conn)) error {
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
	serve(conn)
	return nil
}

// ServeHidden keeps connections of hidden nodes, and joins others with them, until ctx ends; it closes the listener.
func (d *Dialer) ServeHidden(ctx context.Context, listener net.Listener) error {
	limiter := NewCrowd(maxRelayedConns, maxRelayedConnsPerHost)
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
		secure := Conn{conn.(*tls.Conn)} // Port puts in nothing else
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

// relay carries what comes on the connection to the node that its first bytes name, and back.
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

// errRelayUnreachable says that a server does not reach a hidden node either.
var errRelayUnreachable = errors.New("the server cannot reach it either")

// dialReverse connects to a node that waits here, or at one of the servers. protocol is what is spoken with it.
func (d *Dialer) dialReverse(ctx context.Context, id cluster.ID, protocol string, servers []cluster.ID) (Conn, error) {
	for raw := d.reverse.take(id); raw != nil; raw = d.reverse.take(id) { // some may have broken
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
