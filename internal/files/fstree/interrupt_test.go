package fstree

import (
	"os"
	"syscall"
	"testing"
)

func TestRetryInterruptedStopsAtAnotherResult(t *testing.T) {
	for _, last := range []error{nil, syscall.EAGAIN} {
		results := []error{syscall.EINTR, os.NewSyscallError("mount", syscall.EINTR), last}
		err := RetryInterrupted(func() (err error) { err, results = results[0], results[1:]; return err })
		if err != last || len(results) != 0 {
			t.Errorf("got the error %v with %d results left, want %v", err, len(results), last)
		}
	}
}
