//go:build unix

package jobspec_test

import (
	"syscall"
	"testing"
	"time"
)

// cpuTime is the processor time that this process has taken: how long something lasts says more of what else the machine does.
func cpuTime(t *testing.T) time.Duration {
	t.Helper()
	var use syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &use); err != nil {
		t.Fatal(err)
	}
	return time.Duration(use.Utime.Nano() + use.Stime.Nano())
}
