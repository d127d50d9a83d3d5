// This file implements Raft's connections between servers, with an epoch handshake.

package rafttransport

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// StreamLayer is the raft.StreamLayer over port 4647. Both sides of a connection first send their
// epoch, in eight bytes, and continue only if the epochs match. An ALPN name per epoch would also
// reject the connection, but the older side would not learn why.
type StreamLayer struct {
	net.Listener
	dialer    *link.Dialer
	handshake func(net.Conn) error

	mu       sync.Mutex // guards the fields below
	accepted map[*handshakeConn]bool
	closed   bool
}

// NewStreamLayer returns a stream layer that accepts connections from the listener and dials with
// the dialer. handshake exchanges the epochs on each new connection, and rejects it by returning an
// error.
func NewStreamLayer(listener net.Listener, dialer *link.Dialer, handshake func(net.Conn) error) *StreamLayer {
	return &StreamLayer{Listener: listener, dialer: dialer, handshake: handshake}
}

// Dial opens a Raft connection to another server. The address is the server's ID, which the dialer
// resolves.
func (s *StreamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, err := cluster.ParseID(string(address))
	if err != nil {
		return nil, fmt.Errorf("connect to server %s: %w", address, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := s.dialer.DialNode(ctx, id, link.ProtocolRaft)
	if err != nil {
		return nil, err
	}
	if err := s.handshake(conn); err != nil {
		conn.Close()
		return nil, fmt.Errorf("connect to server %s: %w", id, err)
	}
	return &DeadlineConn{Conn: conn}, nil
}

// Accept returns the next connection. The handshake happens on its first read, so that a slow peer
// does not block others.
func (s *StreamLayer) Accept() (net.Conn, error) {
	conn, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	wrapped := &handshakeConn{Conn: conn, stream: s, handshake: sync.OnceValue(func() error { return s.handshake(conn) })}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		conn.Close()
		return nil, net.ErrClosed
	}
	if s.accepted == nil {
		s.accepted = map[*handshakeConn]bool{}
	}
	s.accepted[wrapped] = true
	return wrapped, nil
}

// Close closes the listener and all accepted connections, which Raft leaves to the dialing side to
// close.
func (s *StreamLayer) Close() error {
	err := s.Listener.Close()
	s.mu.Lock()
	s.closed = true
	accepted := slices.Collect(maps.Keys(s.accepted))
	s.mu.Unlock()
	for _, conn := range accepted {
		conn.Close()
	}
	return err
}

// handshakeConn is an accepted connection that performs the handshake on its first read.
type handshakeConn struct {
	net.Conn
	stream    *StreamLayer
	handshake func() error
}

// Close closes the connection.
func (c *handshakeConn) Close() error {
	c.stream.mu.Lock()
	delete(c.stream.accepted, c)
	c.stream.mu.Unlock()
	return c.Conn.Close()
}

// Read reads the data that follows the handshake.
func (c *handshakeConn) Read(p []byte) (int, error) {
	if err := c.handshake(); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}
