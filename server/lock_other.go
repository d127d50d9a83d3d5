//go:build !unix

package server

import "time"

// withFileLock calls look. Servers do not run on this system.
func withFileLock(_ string, _ time.Duration, fn func() error) error { return fn() }
