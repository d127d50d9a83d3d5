package allocfs

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// BytesUsedOn returns how many bytes dirs occupy on the file system of path. It does not follow
// symlinks, and counts hard links once.
func BytesUsedOn(ctx context.Context, path string, dirs []string) (bytes int64) {
	disk, err := os.Stat(path)
	if err != nil {
		return 0
	}
	taskDirs := map[uint64]bool{}
	for _, dir := range dirs {
		filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
			if err != nil {
				return nil // tasks may remove files at any time
			}
			info, err := entry.Info()
			if err != nil {
				return nil
			}
			file := info.Sys().(*syscall.Stat_t)
			here := file.Dev == disk.Sys().(*syscall.Stat_t).Dev
			if !here && entry.IsDir() {
				return fs.SkipDir
			}
			if here && !taskDirs[file.Ino] {
				bytes += file.Blocks * 512
			}
			if file.Nlink > 1 && !entry.IsDir() {
				taskDirs[file.Ino] = true
			}
			return ctx.Err()
		})
	}
	return bytes
}

// SameFilesystem reports whether both paths are on one file system.
func SameFilesystem(one, other string) bool {
	var a, b syscall.Stat_t
	return syscall.Stat(one, &a) == nil && syscall.Stat(other, &b) == nil && a.Dev == b.Dev
}
