package link

import (
	"net"
	"sync"
	"syscall"
	"time"
)

const (
	// bulkWriteTimeout is how long a node may take nothing of much that is sent to it.
	bulkWriteTimeout = time.Minute
	// bulkWriteThreshold fits into the buffers of any node.
	bulkWriteThreshold = 64 << 10
)

// timeoutConn is a connection for requests. To the kernel a node that takes nothing for a while, as while its disk is busy, is the same as one that is lost,
// about which requests are to hear soon: so it may take longer only while more is on the way than buffers hold.
type timeoutConn struct {
	net.Conn
	raw syscall.RawConn // nil: it is none of the kernel's

	mu            sync.Mutex    // guards what follows
	sent          int           // bytes since something came last while the kernel held nothing back
	normalTimeout time.Duration // what the kernel waited before; 0: it was told nothing else
}

func newTimeoutConn(conn net.Conn) *timeoutConn {
	p := &timeoutConn{Conn: conn}
	for {
		outer, wraps := conn.(interface{ NetConn() net.Conn })
		if !wraps {
			break
		}
		conn = outer.NetConn()
	}
	if c, ok := conn.(syscall.Conn); ok {
		p.raw, _ = c.SyscallConn()
	}
	return p
}

// Write sends a part of a request.
func (c *timeoutConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	if c.sent += len(b); c.sent > bulkWriteThreshold && c.normalTimeout == 0 && c.raw != nil {
		c.normalTimeout = swapUserTimeout(c.raw, bulkWriteTimeout)
	}
	c.mu.Unlock()
	return c.Conn.Write(b)
}

// Read is what the node has answered next. It may say something, as that it is there, and still take nothing.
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
