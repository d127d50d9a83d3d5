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

// clientConn is a client's connection.
type clientConn struct {
	*net.TCPConn
	listener   *portListener
	peer       netip.AddrPort // the client, or the proxy that speaks for it
	peerIP     string         // the peer's address alone
	peerHeader []string       // the same, as a header has it
	peeked     []byte         // what was read already
	closed     atomic.Bool
	clientKey  string // by which clients are told apart; "" of trusted proxies

	writeDeadline atomic.Int64 // until when the client may take what is written to it, in Unix nanoseconds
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

// Read is what the client has sent next.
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

// RemoteAddr is the client's.
func (c *clientConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.peer) }

// Close may be called several times.
func (c *clientConn) Close() error {
	if !c.closed.Swap(true) {
		c.listener.release(c)
	}
	return c.TCPConn.Close()
}

// readProxyHeader reads who the client is, if a proxy says so in front of all else (PROXY protocol).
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
	if from, _, ok := header.TCPAddrs(); ok && header.Command.IsProxy() { // else the proxy speaks for itself
		c.setPeer(from.AddrPort())
	}
	return nil
}

// clientHello is what a client says when it begins to encrypt.
type clientHello struct {
	serverName string
	protocols  []string
	postgres   bool // it has asked in words of PostgreSQL whether it may encrypt
}

// postgresSSLRequest is how clients of PostgreSQL ask whether they may encrypt. One byte is the answer.
var postgresSSLRequest = []byte{0, 0, 0, 8, 4, 210, 22, 47}

const postgresSSLAccept = 'S'

// peekClientHello reads the name that the client asks for by TLS, and leaves all to be read again; nil: it does not encrypt.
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
	if len(read) > 0 && read[0] != 22 { // a handshake's first byte
		c.peeked = append(read, c.peeked...)
		return nil, nil
	}
	c.peeked = append(read, c.peeked...)
	recorder := &recordingConn{clientConn: c}
	err = tls.Server(recorder, &tls.Config{GetConfigForClient: func(info *tls.ClientHelloInfo) (*tls.Config, error) {
		h.serverName, h.protocols = info.ServerName, info.SupportedProtos
		return nil, errHelloRead
	}}).HandshakeContext(context.Background()) // the deadline ends it
	c.peeked = append(recorder.recorded, c.peeked...)
	if !errors.Is(err, errHelloRead) {
		return nil, err
	}
	return h, nil
}

var errHelloRead = errors.New("the TLS ClientHello has been read")

// recordingConn keeps what it hears, and says nothing.
type recordingConn struct {
	*clientConn
	recorded []byte
}

// Read hears.
func (r *recordingConn) Read(b []byte) (int, error) {
	n, err := r.clientConn.Read(b)
	r.recorded = append(r.recorded, b[:n]...)
	return n, err
}

// Write keeps silent.
func (r *recordingConn) Write(p []byte) (int, error) { return len(p), nil }
