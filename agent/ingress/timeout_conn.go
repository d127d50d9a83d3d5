// This file adapts the TCP timeout of a backend connection to the amount of data in flight.

package ingress

import (
	"context"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/internal/passthrough"
)

const (
	// stalledPeerTimeout is how long a backend may stop reading while a large request is being
	// sent.
	stalledPeerTimeout = time.Minute
	// smallWriteBytes is an amount that fits into the socket buffers of any host.
	smallWriteBytes = 64 << 10
)

// adaptiveTimeoutConn is a backend connection for requests of any size. The kernel cannot
// distinguish a backend that has stopped reading from a dead host, and a dead host should be
// detected quickly. The longer timeout therefore applies only while more data is in flight than the
// buffers hold.
type adaptiveTimeoutConn struct {
	net.Conn
	raw syscall.RawConn

	mu   sync.Mutex // guards sent
	sent int        // bytes written since the last read that left nothing unsent
}

// dialBackend connects to a backend and returns an adaptiveTimeoutConn.
func dialBackend(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := upstreamDialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, dialError{err}
	}
	p := &adaptiveTimeoutConn{Conn: &passthrough.BackendConn{Conn: c}}
	if p.raw, err = c.(*net.TCPConn).SyscallConn(); err != nil {
		c.Close()
		return nil, err
	}
	return p, nil
}

// Write sends part of a request, and extends the timeout once the request is large.
func (c *adaptiveTimeoutConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	before := c.sent
	if c.sent += len(p); before <= smallWriteBytes && c.sent > smallWriteBytes {
		setUserTimeout(c.raw, stalledPeerTimeout)
	}
	c.mu.Unlock()
	return c.Conn.Write(p)
}

// Read reads from the backend. It restores the short timeout only if nothing is unsent, because a
// backend can respond and still not read.
func (c *adaptiveTimeoutConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.mu.Lock()
		switch {
		case c.sent <= smallWriteBytes:
			c.sent = 0
		case !hasUnsentData(c.raw):
			setUserTimeout(c.raw, deadPeerTimeout)
			c.sent = 0
		}
		c.mu.Unlock()
	}
	return n, err
}
