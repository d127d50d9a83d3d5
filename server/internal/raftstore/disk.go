// This file detects a full or failing disk under the Raft log.

package raftstore

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
)

// minFreeSpace is the free space below which a disk counts as full.
const minFreeSpace = 1 << 20

// DiskProblem describes why the log cannot be written and what to do, or returns "". A full disk is
// reported even if the last write succeeded: small entries still fit into free pages of the file.
func (l *LogStore) DiskProblem() string {
	dir, err := filepath.Dir(l.path), l.WriteError()
	if err == nil {
		if free, known := freeSpace(dir); known && free < minFreeSpace {
			err = syscall.ENOSPC
		}
	}
	switch {
	case isFull(err):
		return fmt.Sprintf("the disk of %s is full. Free some space there", dir)
	case err != nil:
		return fmt.Sprintf("%v. Repair that disk, or make it writable", err)
	}
	return ""
}

func isFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }
