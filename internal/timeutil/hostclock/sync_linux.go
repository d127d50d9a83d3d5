// This file asks the kernel whether NTP has synchronized the clock.

package hostclock

import (
	"time"

	"golang.org/x/sys/unix"
)

// isSynchronized reports whether the kernel's clock is synchronized, and still shows the given time.
// Setting the clock by hand clears that status.
func isSynchronized(wall time.Time) bool {
	var status unix.Timex
	state, err := unix.Adjtimex(&status)
	seconds, _ := status.Time.Unix()
	return err == nil && state != unix.TIME_ERROR && wall.Sub(time.Unix(seconds, 0)).Abs() < tolerance
}
