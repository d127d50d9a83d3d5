package link

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// tcpUserTimeout is how long what was sent may stay unconfirmed before the connection counts as dead.
const tcpUserTimeout = 5 * time.Second

// setUserTimeout makes the kernel give up a connection whose peer confirms nothing, instead of after a quarter of an hour.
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

// swapUserTimeout has the kernel wait longer or shorter for a peer than it did, and returns what that was; 0: it waits as long as it likes, and goes on so.
func swapUserTimeout(c syscall.RawConn, next time.Duration) (before time.Duration) {
	_ = c.Control(func(fd uintptr) { // a connection that was closed waits for nobody
		was, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
		if err == nil && was > 0 && unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(next.Milliseconds())) == nil {
			before = time.Duration(was) * time.Millisecond
		}
	})
	return before
}

// hasUnsentData reports whether the kernel still has something to send, for which the peer has had no room so far.
func hasUnsentData(c syscall.RawConn) bool {
	left := 0
	_ = c.Control(func(fd uintptr) { left, _ = unix.IoctlGetInt(int(fd), unix.SIOCOUTQNSD) }) // nothing waits on a connection that was closed
	return left > 0
}
