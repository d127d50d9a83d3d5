//go:build !linux

// This file has the fallbacks for system_linux.go. An unmounted disk is not detected.

package volume

import (
	"os"

	"github.com/cluster/cluster/internal/files/fstree"
)

func mountPoint(string) string { return "" }

func freeBytes(string) int64 { return -1 }

func allocatedBytes(info os.FileInfo) int64 { return info.Size() }

func swapDirs(one, other string) error {
	if err := fstree.RemoveAll(other); err != nil {
		return err
	}
	return os.Rename(one, other)
}

func isReadOnly(string) bool { return false }
