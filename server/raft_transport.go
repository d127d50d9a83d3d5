package server

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// streamLayer is the raft.StreamLayer over port 4647. Both sides of a connection begin with their epoch, eight bytes,
// and go on only if it is the same: what is said in one epoch means nothing in another. A name of ALPN for each epoch
// would refuse as well, but the older side would not learn why.
type streamLayer struct {
	net.Listener
	dialer *link.Dialer
	epochs *epochStore

	mu       sync.Mutex // guards what follows
	accepted map[*handshakeConn]bool
	closed   bool
}

// handshakeTimeout is how long the other side may take to say its epoch.
const handshakeTimeout = 2 * time.Second

// Dial connects to another server's Raft; its address is its ID, which the dialer knows the way to.
func (s *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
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
	if err := s.epochs.handshake(conn); err != nil {
		conn.Close()
		return nil, fmt.Errorf("connect to server %s: %w", id, err)
	}
	return &deadlineConn{Conn: conn}, nil
}

// Accept takes the next connection. Its epoch is looked at by the first read, so that nobody holds up the others.
func (s *streamLayer) Accept() (net.Conn, error) {
	conn, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	wrapped := &handshakeConn{Conn: conn, stream: s, handshake: sync.OnceValue(func() error { return s.epochs.handshake(conn) })}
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

// Close ends Accept, and the connections that it returned: Raft leaves them to those who dialed.
func (s *streamLayer) Close() error {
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

// handshakeConn is a connection whose first read looks at the other side's epoch.
type handshakeConn struct {
	net.Conn
	stream    *streamLayer
	handshake func() error
}

// Close ends the connection.
func (c *handshakeConn) Close() error {
	c.stream.mu.Lock()
	delete(c.stream.accepted, c)
	c.stream.mu.Unlock()
	return c.Conn.Close()
}

// Read reads what follows the epoch.
func (c *handshakeConn) Read(p []byte) (int, error) {
	if err := c.handshake(); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// handshake tells the other side this server's epoch and hears its own.
func (e *epochStore) handshake(conn net.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(handshakeTimeout)); err != nil {
		return err
	}
	file := e.current()
	local := file.Epoch
	if _, err := conn.Write(binary.BigEndian.AppendUint64(nil, local)); err != nil {
		return fmt.Errorf("send epoch: %w", err)
	}
	var text [8]byte
	if _, err := io.ReadFull(conn, text[:]); err != nil {
		return fmt.Errorf("receive epoch: %w", err)
	}
	remote := binary.BigEndian.Uint64(text[:])
	if err := e.observe(remote); err != nil {
		return err
	}
	if remote != local {
		return fmt.Errorf("the peer is in epoch %d, but this server is in epoch %d", cluster.EpochNumber(remote), cluster.EpochNumber(local))
	}
	if file.isSuperseded() {
		return fmt.Errorf("this server's state from epoch %d is superseded", cluster.EpochNumber(local))
	}
	return conn.SetDeadline(time.Time{})
}
