// This file finds the processes that wait for a hung disk.

package diskhealth

import (
	"bytes"
	"io/fs"
	"path"
)

// BlockedCgroups returns the content of the cgroup file of each thread that is in uninterruptible sleep,
// or waits for room in a pipe, as for its log. proc is /proc. It reads every thread's status, so it is
// only for a disk that is known to hang.
func BlockedCgroups(proc fs.FS) (cgroups []string) {
	threads, _ := fs.Glob(proc, "[0-9]*/task/[0-9]*") // the pattern is valid
	for _, thread := range threads {
		read := func(name string) []byte {
			text, _ := fs.ReadFile(proc, path.Join(thread, name)) // the thread may have exited
			return text
		}
		// Reading stat instead would block while the thread hangs in exec.
		if bytes.Contains(read("status"), []byte("\nState:\tD")) || bytes.HasSuffix(read("wchan"), []byte("pipe_write")) {
			cgroups = append(cgroups, string(read("cgroup")))
		}
	}
	return cgroups
}
