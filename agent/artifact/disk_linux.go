package artifact

import (
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// syncFilesystem flushes the file system that contains dir.
func syncFilesystem(dir *os.File) error { return unix.Syncfs(int(dir.Fd())) }

// checkFreeSpace returns ENOSPC if the disk is nearly full, because task logs and server state need
// the remaining space.
func checkFreeSpace(file *os.File) error {
	var disk unix.Statfs_t
	if err := unix.Fstatfs(int(file.Fd()), &disk); err != nil {
		return nil // the write reports any real problem
	}
	free, all := int64(disk.Bavail)*int64(disk.Bsize), int64(disk.Blocks)*int64(disk.Bsize)
	if reserve := min(all/20, 1<<30); free < reserve {
		return fmt.Errorf("only %s are free, which are reserved for the rest of the node: %w", formatSize(free, -1), syscall.ENOSPC)
	}
	return nil
}
