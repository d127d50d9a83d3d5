package container

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Traffic is what has come in and gone out over all interfaces that a process sees, but for loopback.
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
