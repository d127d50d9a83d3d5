//go:build !linux

package allocfs

import (
	"errors"

	"github.com/cluster/cluster/cluster"
)

// CreateScratch is not supported on this platform.
func (d Dir) CreateScratch(cluster.ScratchVolume, bool) error { return errors.ErrUnsupported }

// UnmountScratch does nothing on this platform.
func (d Dir) UnmountScratch([]cluster.ScratchVolume) error { return nil }

// CreateIPC is not supported on this platform.
func (d Dir) CreateIPC(bool) (namespace, shm string, err error) { return "", "", errors.ErrUnsupported }

// RemoveIPC does nothing on this platform.
func (d Dir) RemoveIPC() error { return nil }
