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

// Settle gives back the memory that only the start of this process needed: that of its heap, and the parts of its program that ran once.
// What is used again comes back from the kernel's cache of the file.
func Settle() {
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
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, m.start, m.end-m.start, unix.MADV_DONTNEED) // if it fails, they stay
	}
}

// memoryMapping is a part of a process's memory.
type memoryMapping struct{ start, end uintptr }

// cleanMappings are the mappings of the file in a process's smaps that hold nothing but what the file does, and never will.
func cleanMappings(smaps io.Reader, path string) (all []memoryMapping) {
	var m memoryMapping // whose lines these are, if it is the file's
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
