// This file has the Linux system calls for volumes: mount points, disk space and directory swaps.

package volume

import (
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/files/fstree"
)

// mountPoint returns the mount point of the file system that contains path, or "" on error.
func mountPoint(path string) string {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return ""
	}
	disk := deviceOf(path)
	for path != "/" && deviceOf(filepath.Dir(path)) == disk {
		path = filepath.Dir(path)
	}
	return path
}

func deviceOf(path string) uint64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return uint64(info.Sys().(*syscall.Stat_t).Dev)
}

// freeBytes returns the free space of the file system that contains path, or -1 if it is unknown.
func freeBytes(path string) int64 {
	var disk unix.Statfs_t
	if err := fstree.RetryInterrupted(func() error { return unix.Statfs(path, &disk) }); err != nil {
		return -1
	}
	return int64(disk.Bavail) * int64(disk.Bsize)
}

// allocatedBytes returns the disk space that a file uses.
func allocatedBytes(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Blocks * 512 }

// swapDirs atomically exchanges two directories.
func swapDirs(one, other string) error {
	return unix.Renameat2(unix.AT_FDCWD, one, unix.AT_FDCWD, other, unix.RENAME_EXCHANGE)
}

// isReadOnly reports whether the file system that contains path is mounted read-only.
func isReadOnly(path string) bool {
	var disk unix.Statfs_t
	return fstree.RetryInterrupted(func() error { return unix.Statfs(path, &disk) }) == nil && disk.Flags&unix.ST_RDONLY != 0
}
