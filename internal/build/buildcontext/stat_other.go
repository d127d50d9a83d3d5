//go:build !unix

// This file substitutes for the file metadata that Windows lacks.

package buildcontext

import "io/fs"

type inode struct{ device, number uint64 }

func inodeOf(fs.FileInfo) (inode, bool) { return inode{}, false }

// fileMode makes every file executable, as Docker does on Windows.
func fileMode(info fs.FileInfo) fs.FileMode { return info.Mode()&^0o022 | 0o111 }
