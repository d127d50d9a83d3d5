// This file extends the TCP user timeout during large uploads.

package link

import (
	"net"
	"sync"
	"syscall"
	"time"
)

const (
	// bulkWriteTimeout is how long a node may stop reading during a large request.
	bulkWriteTimeout = time.Minute
	// bulkWriteThreshold is an amount of data that fits into any node's socket buffers.
	bulkWriteThreshold = 64 << 10
)

// timeoutConn is a connection for HTTP requests. The kernel cannot tell a node that stops reading,
// for example because its disk is busy, from a dead one, which requests should detect quickly. The
// timeout is therefore extended only while more data is in flight than the buffers hold.
type timeoutConn struct {
	net.Conn
	raw syscall.RawConn // nil if the connection is not a kernel socket

	mu            sync.Mutex    // guards the fields below
	sent          int           // bytes written since the last read at which the kernel had no unsent data
	normalTimeout time.Duration // the timeout to restore; 0 if it was not extended
}

func newTimeoutConn(conn net.Conn) *timeoutConn {
	return &timeoutConn{Conn: conn, raw: rawSocket(conn)}
}

// rawSocket returns the kernel socket below any TLS layers, or nil.
func rawSocket(conn net.Conn) (raw syscall.RawConn) {
	for {
		outer, wraps := conn.(interface{ NetConn() net.Conn })
		if !wraps {
			break
		}
		conn = outer.NetConn()
	}
	if c, ok := conn.(syscall.Conn); ok {
		raw, _ = c.SyscallConn()
	}
	return raw
}

// Write sends part of a request.
func (c *timeoutConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	if c.sent += len(b); c.sent > bulkWriteThreshold && c.normalTimeout == 0 && c.raw != nil {
		c.normalTimeout = swapUserTimeout(c.raw, bulkWriteTimeout)
	}
	c.mu.Unlock()
	return c.Conn.Write(b)
}

// Read reads from the node. Receiving data, such as a keep-alive, does not prove that the node is
// reading.
func (c *timeoutConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.mu.Lock()
		switch {
		case c.normalTimeout == 0:
			c.sent = 0
		case !hasUnsentData(c.raw):
			swapUserTimeout(c.raw, c.normalTimeout)
			c.sent, c.normalTimeout = 0, 0
		}
		c.mu.Unlock()
	}
	return n, err
}
