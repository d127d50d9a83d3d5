package ingress

import (
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/internal/rawfd"
)

// userTimeoutControl returns a net.Dialer.Control function that calls setUserTimeout.
func userTimeoutControl(timeout time.Duration) func(network, address string, c syscall.RawConn) error {
	return func(network, _ string, c syscall.RawConn) error {
		if !strings.HasPrefix(network, "tcp") {
			return nil
		}
		return setUserTimeout(c, timeout)
	}
}

// setUserTimeout sets TCP_USER_TIMEOUT: the connection fails when data stays unacknowledged, or the
// peer's receive window stays closed, for that long. The kernel treats both cases alike. Keepalive
// probes also continue until this timeout, regardless of their count.
func setUserTimeout(c syscall.RawConn, timeout time.Duration) error {
	return rawfd.Control(c, func(fd int) error {
		return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout.Milliseconds()))
	})
}

// hasUnsentData reports whether the kernel holds data that the peer has had no buffer space for.
func hasUnsentData(c syscall.RawConn) bool {
	left := 0
	_ = c.Control(func(fd uintptr) { left, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQNSD) }) // a closed connection has nothing to send
	return left > 0
}

// isIdle reports whether a pooled connection has received neither data nor EOF.
func isIdle(c syscall.RawConn) bool {
	idle := false
	err := c.Read(func(fd uintptr) bool {
		var b [1]byte
		_, _, err := unix.Recvfrom(int(fd), b[:], unix.MSG_PEEK|unix.MSG_DONTWAIT)
		idle = err == unix.EAGAIN
		return true
	})
	return idle && err == nil
}

// writeAndWait writes b and waits until the connection is readable. Trying to read first, as
// net.Conn does, would cost one more system call per request.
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
	_, err = c.conn.Write(b[max(n, 0):]) // writes the rest, or reports the error
	return err
}
