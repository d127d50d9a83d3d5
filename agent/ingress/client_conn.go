// This file implements client connections, including the PROXY protocol and peeking at the TLS
// ClientHello.

package ingress

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"
)

// clientConn is a TCP connection from a client.
type clientConn struct {
	*net.TCPConn
	listener   *portListener
	peer       netip.AddrPort // the client, or a proxy in front of it
	peerIP     string         // the peer's address without the port
	peerHeader []string       // peerIP as a header value
	peeked     []byte         // bytes that were read ahead; Read returns them first
	closed     atomic.Bool
	clientKey  string // key for the per-client limit; "" for trusted proxies

	writeDeadline atomic.Int64 // the current write deadline, in Unix nanoseconds
}

func newClientConn(c *net.TCPConn, e *portListener) *clientConn {
	at := c.RemoteAddr().(*net.TCPAddr).AddrPort()
	conn := &clientConn{TCPConn: c, listener: e}
	conn.setPeer(at)
	return conn
}

func (c *clientConn) setPeer(at netip.AddrPort) {
	c.peer = netip.AddrPortFrom(at.Addr().Unmap().WithZone(""), at.Port())
	c.peerIP = c.peer.Addr().String()
	c.peerHeader = []string{c.peerIP}
}

// Read returns the peeked bytes first, then reads from the connection.
func (c *clientConn) Read(b []byte) (int, error) {
	if len(c.peeked) > 0 {
		n := copy(b, c.peeked)
		c.peeked = c.peeked[n:]
		if len(c.peeked) == 0 {
			c.peeked = nil
		}
		return n, nil
	}
	return c.TCPConn.Read(b)
}

// RemoteAddr returns the client's address.
func (c *clientConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.peer) }

// Close closes the connection. It may be called more than once.
func (c *clientConn) Close() error {
	if !c.closed.Swap(true) {
		c.listener.release(c)
	}
	return c.TCPConn.Close()
}

// readProxyHeader takes the client's address from a PROXY protocol header, if there is one.
func (c *clientConn) readProxyHeader() error {
	c.SetReadDeadline(time.Now().Add(headerTimeout))
	defer c.SetReadDeadline(time.Time{})
	in := bufio.NewReaderSize(c.TCPConn, 4<<10)
	header, err := proxyproto.Read(in)
	c.peeked, _ = in.Peek(in.Buffered())
	if errors.Is(err, proxyproto.ErrNoProxyProtocol) {
		return nil
	}
	if err != nil {
		return err
	}
	if from, _, ok := header.TCPAddrs(); ok && header.Command.IsProxy() { // otherwise the connection is the proxy's own
		c.setPeer(from.AddrPort())
	}
	return nil
}

// sendsWithin reports whether the client sends data within the timeout. It consumes nothing.
func (c *clientConn) sendsWithin(timeout time.Duration) bool {
	c.SetReadDeadline(time.Now().Add(timeout))
	defer c.SetReadDeadline(time.Time{})
	read := make([]byte, 2<<10)
	n, _ := c.Read(read) // the next read reports the error again
	c.peeked = append(read[:n], c.peeked...)
	return n > 0
}

// clientHello holds the parts of a TLS ClientHello that routing uses.
type clientHello struct {
	serverName string
	protocols  []string
	postgres   bool // the client sent a PostgreSQL SSLRequest first
}

// postgresSSLRequest is the message with which PostgreSQL clients request TLS. The reply is one
// byte.
var postgresSSLRequest = []byte{0, 0, 0, 8, 4, 210, 22, 47}

const postgresSSLAccept = 'S'

// peekClientHello parses the TLS ClientHello without consuming it. It returns nil if the client
// does not use TLS.
func (c *clientConn) peekClientHello() (*clientHello, error) {
	c.SetReadDeadline(time.Now().Add(headerTimeout))
	defer c.SetReadDeadline(time.Time{})
	read := make([]byte, 2<<10)
	n, err := c.Read(read)
	if err != nil {
		return nil, err
	}
	read = read[:n]
	h := new(clientHello)
	if slices.Equal(read, postgresSSLRequest) {
		h.postgres = true
		if _, err := c.Write([]byte{postgresSSLAccept}); err != nil {
			return nil, err
		}
		read = nil
	}
	if len(read) > 0 && read[0] != 22 { // the record type of a TLS handshake
		c.peeked = append(read, c.peeked...)
		return nil, nil
	}
	c.peeked = append(read, c.peeked...)
	recorder := &recordingConn{clientConn: c}
	err = tls.Server(recorder, &tls.Config{GetConfigForClient: func(info *tls.ClientHelloInfo) (*tls.Config, error) {
		h.serverName, h.protocols = info.ServerName, info.SupportedProtos
		return nil, errHelloRead
	}}).HandshakeContext(context.Background()) // the read deadline bounds it
	c.peeked = append(recorder.recorded, c.peeked...)
	if !errors.Is(err, errHelloRead) {
		return nil, err
	}
	return h, nil
}

var errHelloRead = errors.New("the TLS ClientHello has been read")

// recordingConn records what is read and discards writes.
type recordingConn struct {
	*clientConn
	recorded []byte
}

// Read reads from the connection and records the data.
func (r *recordingConn) Read(b []byte) (int, error) {
	n, err := r.clientConn.Read(b)
	r.recorded = append(r.recorded, b[:n]...)
	return n, err
}

// Write discards b.
func (r *recordingConn) Write(p []byte) (int, error) { return len(p), nil }
