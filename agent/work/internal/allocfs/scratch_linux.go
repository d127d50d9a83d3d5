package allocfs

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
)

// CreateScratch creates a scratch volume, and mounts its tmpfs, unless that is done. A SizeMB of 0
// means half of the host's memory. Only the agent's user can reach the volume on the host, unless open
// is set. It is safe for concurrent use.
func (d Dir) CreateScratch(v cluster.ScratchVolume, open bool) error {
	if err := d.makeScratchRoot(open); err != nil {
		return err
	}
	unlock, err := d.lockScratch()
	if err != nil {
		return err
	}
	defer unlock()
	dir, mode, gid := d.Scratch(v.Name), uint32(0o777), os.Getegid()
	if v.FSGroup != nil {
		mode, gid = mode|unix.S_ISGID, *v.FSGroup
	}
	if _, err = os.Lstat(dir); errors.Is(err, os.ErrNotExist) {
		err = mkdirAtomically(dir, mode, gid)
	}
	if err != nil || !v.Memory || isMountPoint(dir) {
		return err
	}
	options := fmt.Sprintf("mode=%o,gid=%d", mode, gid)
	if v.SizeMB > 0 {
		options += fmt.Sprintf(",size=%dm", v.SizeMB)
	}
	err = mountTmpfs(dir, unix.MS_NOSUID|unix.MS_NODEV, options)
	if errors.Is(err, os.ErrPermission) {
		return errors.New("the agent may not mount a tmpfs: run it as root, or remove memory = true")
	}
	return err
}

// lockScratch excludes the other tasks of the allocation.
func (d Dir) lockScratch() (unlock func(), err error) {
	parent, err := os.Open(d.ScratchRoot())
	if err != nil {
		return nil, err
	}
	if err := fstree.RetryInterrupted(func() error { return unix.Flock(int(parent.Fd()), unix.LOCK_EX) }); err != nil {
		parent.Close()
		return nil, fmt.Errorf("lock %s: %w", parent.Name(), err)
	}
	return func() {
		unix.Flock(int(parent.Fd()), unix.LOCK_UN) // a forked process may have a copy of the descriptor
		parent.Close()
	}, nil
}

// mkdirAtomically creates a directory that never exists with another mode or group, even after a crash.
func mkdirAtomically(dir string, mode uint32, gid int) error {
	staged := dir + ".new" // volume names have no dots
	if err := os.MkdirAll(staged, 0o700); err != nil {
		return err
	}
	if err := os.Chown(staged, -1, gid); err != nil {
		return err
	}
	if err := unix.Chmod(staged, mode); err != nil {
		return &os.PathError{Op: "chmod", Path: staged, Err: err}
	}
	return os.Rename(staged, dir)
}

// UnmountScratch frees the memory of the scratch volumes that are a tmpfs.
func (d Dir) UnmountScratch(all []cluster.ScratchVolume) (err error) {
	for _, v := range all {
		if dir := d.Scratch(v.Name); v.Memory && isMountPoint(dir) {
			if failure := unix.Unmount(dir, unix.MNT_DETACH); failure != nil {
				err = errors.Join(err, fmt.Errorf("unmount scratch volume %q: %w", v.Name, failure))
			}
		}
	}
	return err
}
