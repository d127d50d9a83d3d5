//go:build !linux

// This file is for the platforms that run no agent.

package hostclock

import "time"

func isSynchronized(time.Time) bool { return false }
