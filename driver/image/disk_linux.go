// This file has the Linux file system helpers: disk space, syncing and overlayfs whiteouts.

package image

import (
	"os"
	"syscall"

	"github.com/moby/sys/userns"
	"golang.org/x/sys/unix"
)

func ownerOf(info os.FileInfo) (uid, gid int, ok bool) {
	stat, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, false
	}
	return int(stat.Uid), int(stat.Gid), true
}

// diskSpace returns the available and total bytes of a file system.
func diskSpace(dir string) (left, all uint64) {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return 0, 0
	}
	return s.Bavail * uint64(s.Bsize), s.Blocks * uint64(s.Bsize)
}

// syncFS flushes the file system that contains dir.
func syncFS(dir string) error {
	file, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer file.Close()
	return unix.Syncfs(int(file.Fd()))
}

// isWhiteout reports whether a file marks the deletion of a file in a lower layer.
func isWhiteout(info os.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && info.Mode()&os.ModeCharDevice != 0 && stat.Rdev == 0
}

// isOpaque reports whether a directory hides its contents in lower layers.
func isOpaque(root *os.Root, name string) bool {
	dirPath, err := root.Open(name)
	if err != nil {
		return false
	}
	defer dirPath.Close()
	attribute, value := "trusted.overlay.opaque", make([]byte, 1)
	if userns.RunningInUserNS() {
		attribute = "user.overlay.opaque"
	}
	n, err := unix.Fgetxattr(int(dirPath.Fd()), attribute, value)
	return err == nil && n == 1 && value[0] == 'y'
}

// diskShare returns the bytes that a file occupies, divided among its hard links.
func diskShare(info os.FileInfo) int64 {
	stat := info.Sys().(*syscall.Stat_t)
	if info.IsDir() {
		return int64(stat.Blocks) * 512
	}
	return int64(stat.Blocks) * 512 / max(int64(stat.Nlink), 1)
}
