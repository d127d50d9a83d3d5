package fstree

import (
	"math"
	"os"
	"path"
	"time"

	"golang.org/x/sys/unix"
)

// SetTime sets the access and modification times of a file, or of a symlink itself. Unlike
// os.Chtimes, it handles times outside the years 1678 to 2262. The system stores the nearest time
// that it supports.
func SetTime(root *os.Root, name string, at time.Time) error {
	dir, err := root.OpenFile(path.Dir(name), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := SetTimeAt(int(dir.Fd()), path.Base(name), at); err != nil {
		return &os.PathError{Op: "set time of", Path: name, Err: err}
	}
	return nil
}

// SetTimeAt is SetTime for an entry of the open directory dir.
func SetTimeAt(dir int, name string, at time.Time) error {
	stamp, err := unix.TimeToTimespec(at)
	if err != nil { // a 32-bit system
		stamp = unix.NsecToTimespec(min(max(at.Unix(), math.MinInt32), math.MaxInt32) * 1e9)
	}
	return RetryInterrupted(func() error {
		return unix.UtimesNanoAt(dir, name, []unix.Timespec{stamp, stamp}, unix.AT_SYMLINK_NOFOLLOW)
	})
}
