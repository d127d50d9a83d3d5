//go:build unix

package raftstore

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"time"

	bolterrors "go.etcd.io/bbolt/errors"
)

// withFileLock calls fn while holding the lock that bbolt takes on the log file. Like bbolt, it
// waits for the lock and returns bolterrors.ErrTimeout after timeout. If the file does not exist,
// it calls fn without a lock.
func withFileLock(path string, timeout time.Duration, fn func() error) error {
	file, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return fn()
	}
	if err != nil {
		return err
	}
	defer file.Close() // releases the lock
	const delay = 10 * time.Millisecond
	for until := time.Now().Add(timeout); ; time.Sleep(delay) {
		err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		switch {
		case err == nil:
			return fn()
		case !errors.Is(err, syscall.EWOULDBLOCK):
			return err
		case time.Now().After(until):
			return bolterrors.ErrTimeout
		}
	}
}
