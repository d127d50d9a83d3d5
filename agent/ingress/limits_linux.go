package ingress

import "golang.org/x/sys/unix"

// hostConnLimit is how many clients' connections fit into the machine: each takes two files and some memory.
func hostConnLimit() int {
	const bytesPerConn = 64 << 10
	limit := 100_000
	var files unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &files) == nil && files.Cur < 1<<20 {
		limit = min(limit, int(files.Cur)/2-100)
	}
	return max(min(limit, int(memoryLimit()/bytesPerConn)), 100)
}

// memoryLimit is what the process tries to stay below: a quarter of the machine's.
func memoryLimit() int64 {
	var memory unix.Sysinfo_t
	if unix.Sysinfo(&memory) != nil {
		return 1 << 30
	}
	return int64(uint64(memory.Totalram) * uint64(memory.Unit) / 4)
}
