package artifact

import (
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// syncFilesystem has the disk that a folder is on keep all that was written.
func syncFilesystem(dir *os.File) error { return unix.Syncfs(int(dir.Fd())) }

// checkFreeSpace refuses to go on where a disk is nearly full: tasks write their output there, and servers what they decide.
func checkFreeSpace(file *os.File) error {
	var disk unix.Statfs_t
	if err := unix.Fstatfs(int(file.Fd()), &disk); err != nil {
		return nil // writing says what is wrong
	}
	free, all := int64(disk.Bavail)*int64(disk.Bsize), int64(disk.Blocks)*int64(disk.Bsize)
	if reserve := min(all/20, 1<<30); free < reserve {
		return fmt.Errorf("only %s are free, which are reserved for the rest of the node: %w", formatSize(free, -1), syscall.ENOSPC)
	}
	return nil
}
