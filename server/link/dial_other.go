//go:build !linux

package link

import (
	"syscall"
	"time"
)

// setUserTimeout does nothing: agents run on Linux alone.
func setUserTimeout(_, _ string, _ syscall.RawConn) error { return nil }

// swapUserTimeout does nothing either.
func swapUserTimeout(syscall.RawConn, time.Duration) time.Duration { return 0 }

// hasUnsentData cannot tell here.
func hasUnsentData(syscall.RawConn) bool { return false }
