package raftstore

import (
	"os"
	"syscall"
)

// freeSpace returns how many bytes this process can still write to the directory's file system.
func freeSpace(dir string) (bytes uint64, known bool) {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(dir, &fs); err != nil || fs.Blocks == 0 { // a file system without a size, such as ramfs
		return 0, false
	}
	if os.Geteuid() == 0 {
		return fs.Bfree * uint64(fs.Bsize), true
	}
	return fs.Bavail * uint64(fs.Bsize), true
}
