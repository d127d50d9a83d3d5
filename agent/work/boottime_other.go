//go:build !linux

package work

import "time"

var processStart = time.Now()

// Boottime returns the time since this process started. There is no fence on this platform to
// compare it with.
func Boottime() time.Duration { return time.Since(processStart) }
