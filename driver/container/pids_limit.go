// This file computes the default PID limit of containers.

package container

import (
	"os"
	"strconv"
	"strings"
)

// DefaultPidsLimit returns the default limit on processes and threads in a container: a quarter of the
// host's limit, so that a fork bomb cannot starve other tasks. It returns 0, meaning no limit, if
// the host's limit is unknown.
func DefaultPidsLimit() (limit int64) {
	for _, name := range []string{"pid_max", "threads-max"} {
		text, _ := os.ReadFile("/proc/sys/kernel/" + name)
		if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && (limit == 0 || n/4 < limit) {
			limit = n / 4
		}
	}
	return limit
}
