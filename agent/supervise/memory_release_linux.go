package supervise

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/unix"
)

// ReleaseMemory releases the memory that only startup needed: free heap, and the resident pages of the
// binary. Pages that are used again come back from the page cache.
func ReleaseMemory() {
	debug.FreeOSMemory()
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return
	}
	file, err := os.Open("/proc/self/smaps")
	if err != nil {
		return
	}
	defer file.Close()
	for _, m := range cleanMappings(file, program) {
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, m.start, m.end-m.start, unix.MADV_DONTNEED) // best effort
	}
}

// memoryMapping is an address range of a process.
type memoryMapping struct{ start, end uintptr }

// cleanMappings returns the file's read-only mappings in smaps that have no modified pages.
func cleanMappings(smaps io.Reader, path string) (all []memoryMapping) {
	var m memoryMapping // the current mapping, if it belongs to the file
	for lines := bufio.NewScanner(smaps); lines.Scan(); {
		line := lines.Text()
		var next memoryMapping
		var perms string
		if n, _ := fmt.Sscanf(line, "%x-%x %s", &next.start, &next.end, &perms); n == 3 {
			m = memoryMapping{}
			if strings.HasSuffix(line, " "+path) && strings.HasPrefix(perms, "r-") {
				m = next
			}
		} else if fields := strings.Fields(line); m.end > 0 && len(fields) == 3 && fields[0] == "Anonymous:" && fields[1] == "0" {
			all = append(all, m)
		}
	}
	return all
}
