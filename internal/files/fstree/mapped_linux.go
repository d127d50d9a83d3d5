// This file tells when a file's times reflect writes through mmap.

package fstree

import (
	"os"

	"golang.org/x/sys/unix"
)

// TracksMappedWrites reports whether the file is on a file system that is known to write-protect
// mapped pages when it flushes them, and to update ctime at the next write. Further writes to a dirty
// page never update it. tmpfs flushes nothing, overlayfs depends on what is below it, and the times of
// a network file system come from another host.
func TracksMappedWrites(f *os.File) bool {
	var disk unix.Statfs_t
	if RetryInterrupted(func() error { return unix.Fstatfs(int(f.Fd()), &disk) }) != nil {
		return false
	}
	switch uint32(disk.Type) {
	case unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC:
		return true
	}
	return false
}

// TrackNextWrite flushes a file's dirty pages, and reports whether the next write will update its
// ctime, even through mmap.
func TrackNextWrite(f *os.File) bool {
	return TracksMappedWrites(f) && unix.SyncFileRange(int(f.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT) == nil
}

// RefreshAttributes makes a network file system ask its server for a file's metadata, so that the next
// stat shows what other hosts have changed.
func RefreshAttributes(path string) error {
	stat := func() error {
		return unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, new(unix.Statx_t))
	}
	return AsOwner(path, func() error { return RetryInterrupted(stat) })
}
