//go:build unix

// This file reads the file metadata that only Unix has.

package buildcontext

import (
	"io/fs"
	"syscall"
)

// inode identifies a file that has several names.
type inode struct{ device, number uint64 }

// inodeOf returns a file's inode, and whether it has other names.
func inodeOf(info fs.FileInfo) (inode, bool) {
	st := info.Sys().(*syscall.Stat_t)
	return inode{uint64(st.Dev), st.Ino}, st.Nlink > 1
}

func fileMode(info fs.FileInfo) fs.FileMode { return info.Mode() }
