// This file sets the TCP user timeout, which detects dead peers quickly.

package link

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// tcpUserTimeout is how long sent data may stay unacknowledged before the connection counts as
// dead.
const tcpUserTimeout = 5 * time.Second

// setUserTimeout makes the kernel drop a connection after tcpUserTimeout without acknowledgements,
// instead of after 15 minutes.
func setUserTimeout(_, _ string, c syscall.RawConn) error {
	var failed error
	err := c.Control(func(fd uintptr) {
		failed = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(tcpUserTimeout.Milliseconds()))
	})
	if err != nil {
		return err
	}
	return failed
}

// swapUserTimeout sets the TCP user timeout and returns the previous one. If none was set, it
// changes nothing and returns 0.
func swapUserTimeout(c syscall.RawConn, next time.Duration) (before time.Duration) {
	_ = c.Control(func(fd uintptr) { // fails only on a closed connection
		was, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
		if err == nil && was > 0 && unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(next.Milliseconds())) == nil {
			before = time.Duration(was) * time.Millisecond
		}
	})
	return before
}

// hasUnsentData reports whether the kernel holds data that it could not send yet, because the
// peer's window is full.
func hasUnsentData(c syscall.RawConn) bool {
	left := 0
	_ = c.Control(func(fd uintptr) { left, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQNSD) }) // a closed connection has no unsent data
	return left > 0
}
