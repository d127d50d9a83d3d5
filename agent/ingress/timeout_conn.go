package ingress

import (
	"context"
	"net"
	"sync"
	"syscall"
	"time"
)

const (
	// stalledPeerTimeout is how long a service may take nothing of much that is sent to it.
	stalledPeerTimeout = time.Minute
	// smallWriteBytes fits into the buffers of any machine.
	smallWriteBytes = 64 << 10
)

// adaptiveTimeoutConn is a connection for requests of any length. To the kernel a service that takes nothing for a while is the same as one whose machine is lost, about
// which requests are to hear soon: so it may take longer only while more is on the way than buffers hold.
type adaptiveTimeoutConn struct {
	net.Conn
	raw syscall.RawConn

	mu   sync.Mutex // guards what follows
	sent int        // bytes since something came last while the kernel held nothing back
}

// dialBackend connects to a service.
func dialBackend(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := upstreamDialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, dialError{err}
	}
	p := &adaptiveTimeoutConn{Conn: c}
	if p.raw, err = c.(*net.TCPConn).SyscallConn(); err != nil {
		c.Close()
		return nil, err
	}
	return p, nil
}

// Write sends a part of a request.
func (c *adaptiveTimeoutConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	before := c.sent
	if c.sent += len(p); before <= smallWriteBytes && c.sent > smallWriteBytes {
		setUserTimeout(c.raw, stalledPeerTimeout)
	}
	c.mu.Unlock()
	return c.Conn.Write(p)
}

// Read is what the service has answered next. It may say something and still take nothing.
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
