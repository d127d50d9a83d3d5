package ingress

import "golang.org/x/sys/unix"

// hostConnLimit returns the number of client connections that the host can support. Each takes two
// file descriptors and some memory.
func hostConnLimit() int {
	const bytesPerConn = 64 << 10
	limit := 100_000
	var files unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &files) == nil && files.Cur < 1<<20 {
		limit = min(limit, int(files.Cur)/2-100)
	}
	return max(min(limit, int(memoryLimit()/bytesPerConn)), 100)
}

// memoryLimit returns the soft memory limit of the process: a quarter of the host's memory.
func memoryLimit() int64 {
	var memory unix.Sysinfo_t
	if unix.Sysinfo(&memory) != nil {
		return 1 << 30
	}
	return int64(uint64(memory.Totalram) * uint64(memory.Unit) / 4)
}
