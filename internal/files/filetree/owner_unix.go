//go:build unix

package filetree

import (
	"io/fs"
	"syscall"
)

// modeAndOwner returns a file's permission bits and numeric owner.
func modeAndOwner(info fs.FileInfo) (mode int64, uid, gid int) {
	stat := info.Sys().(*syscall.Stat_t)
	return int64(stat.Mode & 0o7777), int(stat.Uid), int(stat.Gid)
}
