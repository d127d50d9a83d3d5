// This file reads the network statistics of a process.

package container

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Traffic returns the bytes received and sent on all interfaces in the network namespace of process
// pid, except loopback.
func Traffic(pid int) (received, sent int64) {
	b, _ := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "net/dev"))
	for line := range strings.Lines(string(b)) {
		name, rest, ok := strings.Cut(line, ":")
		fields := strings.Fields(rest)
		if !ok || len(fields) < 9 || strings.TrimSpace(name) == "lo" {
			continue
		}
		in, _ := strconv.ParseInt(fields[0], 10, 64)
		out, _ := strconv.ParseInt(fields[8], 10, 64)
		received, sent = received+in, sent+out
	}
	return received, sent
}
