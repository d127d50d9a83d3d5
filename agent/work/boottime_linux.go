package work

import (
	"time"

	"golang.org/x/sys/unix"
)

// Boottime returns the time since the host booted, including suspend.
func Boottime() time.Duration {
	var ts unix.Timespec
	if unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts) != nil {
		return 0
	}
	return time.Duration(ts.Nano())
}
