//go:build !linux

package ingress

import (
	"syscall"
	"time"
)

// userTimeoutControl does nothing here.
func userTimeoutControl(time.Duration) func(string, string, syscall.RawConn) error { return nil }

// setUserTimeout does nothing either.
func setUserTimeout(syscall.RawConn, time.Duration) error { return nil }

// isIdle cannot tell here.
func isIdle(syscall.RawConn) bool { return true }

// writeAndWait writes to a connection.
func (c *upstreamConn) writeAndWait(b []byte) error {
	_, err := c.conn.Write(b)
	return err
}

// hasUnsentData cannot tell here.
func hasUnsentData(syscall.RawConn) bool { return false }
