//go:build !linux

package ingress

import (
	"syscall"
	"time"
)

// userTimeoutControl returns nil on this platform.
func userTimeoutControl(time.Duration) func(string, string, syscall.RawConn) error { return nil }

// setUserTimeout does nothing on this platform.
func setUserTimeout(syscall.RawConn, time.Duration) error { return nil }

// isIdle always reports true on this platform.
func isIdle(syscall.RawConn) bool { return true }

// writeAndWait only writes b on this platform.
func (c *upstreamConn) writeAndWait(b []byte) error {
	_, err := c.conn.Write(b)
	return err
}

// hasUnsentData always reports false on this platform.
func hasUnsentData(syscall.RawConn) bool { return false }
