package fstree

import (
	"errors"
	"syscall"
)

// RetryInterrupted calls op until it does not fail with EINTR. The SMB and FUSE clients return that
// after any signal, including those that the Go runtime sends to itself. Package os retries its own
// system calls, but package unix does not.
func RetryInterrupted(op func() error) error {
	for {
		if err := op(); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}
