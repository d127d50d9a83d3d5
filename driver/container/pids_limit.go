package container

import (
	"os"
	"strconv"
	"strings"
)

// MostProcesses is how many processes and threads a box may have where nobody says otherwise: a quarter of those that the machine can have, so that
// one that forks without end leaves the others theirs. It is 0, no limit, where the machine does not tell.
func MostProcesses() (limit int64) {
	for _, name := range []string{"pid_max", "threads-max"} {
		text, _ := os.ReadFile("/proc/sys/kernel/" + name)
		if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && (limit == 0 || n/4 < limit) {
			limit = n / 4
		}
	}
	return limit
}
