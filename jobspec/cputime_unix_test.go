//go:build unix

package jobspec_test

import (
	"syscall"
	"testing"
	"time"
)

// cpuTime returns the CPU time of this process. Unlike elapsed time, it does not depend on the
// host's load.
func cpuTime(t *testing.T) time.Duration {
	t.Helper()
	var use syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &use); err != nil {
		t.Fatal(err)
	}
	return time.Duration(use.Utime.Nano() + use.Stime.Nano())
}
