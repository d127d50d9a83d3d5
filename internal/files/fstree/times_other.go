//go:build !linux

package fstree

import (
	"io/fs"
	"os"
	"time"
)

// SetTime sets the access and modification times of a file. It does not change a symlink.
func SetTime(root *os.Root, name string, at time.Time) error {
	if info, err := root.Lstat(name); err != nil || info.Mode().Type() == fs.ModeSymlink {
		return err
	}
	return root.Chtimes(name, at, at)
}
