//go:build !linux

package link

import (
	"syscall"
	"time"
)

// setUserTimeout does nothing, because agents run only on Linux.
func setUserTimeout(_, _ string, _ syscall.RawConn) error { return nil }

// swapUserTimeout does nothing on this platform.
func swapUserTimeout(syscall.RawConn, time.Duration) time.Duration { return 0 }

// hasUnsentData always returns false on this platform.
func hasUnsentData(syscall.RawConn) bool { return false }
