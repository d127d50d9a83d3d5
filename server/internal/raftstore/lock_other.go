//go:build !unix

package raftstore

import "time"

// withFileLock calls fn. Servers do not run on this platform.
func withFileLock(_ string, _ time.Duration, fn func() error) error { return fn() }
