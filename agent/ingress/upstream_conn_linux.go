package ingress

import (
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// userTimeoutControl prepares connections for setUserTimeout.
func userTimeoutControl(timeout time.Duration) func(network, address string, c syscall.RawConn) error {
	return func(network, _ string, c syscall.RawConn) error {
		if !strings.HasPrefix(network, "tcp") {
			return nil
		}
		return setUserTimeout(c, timeout)
	}
}

// setUserTimeout has a connection end when what was sent stays unconfirmed for so long, or confirmed and untaken: to the kernel that is the same. Questions
// whether a silent peer lives are asked until then, however many that are.
func setUserTimeout(c syscall.RawConn, timeout time.Duration) error {
	var err error
	if failed := c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
	}); failed != nil {
		return failed
	}
	return err
}

// hasUnsentData reports whether the kernel still has something to send, for which the peer has had no room so far.
func hasUnsentData(c syscall.RawConn) bool {
	left := 0
	_ = c.Control(func(fd uintptr) { left, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQNSD) }) // nothing waits on a connection that was closed
	return left > 0
}

// isIdle reports whether nothing has come on a connection that waits: neither its end nor anything else.
func isIdle(c syscall.RawConn) bool {
	quiet := false
	err := c.Read(func(fd uintptr) bool {
		var b [1]byte
		_, _, err := unix.Recvfrom(int(fd), b[:], unix.MSG_PEEK|unix.MSG_DONTWAIT)
		quiet = err == unix.EAGAIN
		return true
	})
	return quiet && err == nil
}

// writeAndWait writes to a connection and waits until there is something to read. To try to read at once, as net.Conn does, would cost another call of the kernel for
// each request.
func (c *upstreamConn) writeAndWait(b []byte) error {
	n, written := 0, false
	err := c.raw.Read(func(fd uintptr) bool {
		if written {
			return true
		}
		written = true
		n, _ = unix.Write(int(fd), b)
		return n < len(b)
	})
	if err != nil || n == len(b) {
		return err
	}
	_, err = c.conn.Write(b[max(n, 0):]) // it knows what went wrong
	return err
}
