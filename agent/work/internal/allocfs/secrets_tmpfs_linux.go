package allocfs

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// defaultSecretsMB is the default and minimum size of a task's secrets directory.
const defaultSecretsMB = 1

// MountSecrets mounts a tmpfs on the task's secrets directory, so that secrets never reach a disk.
// It does nothing if this process may not mount. megabytes is the size limit; 0 means 1.
func (d Dir) MountSecrets(task, owner string, mode os.FileMode, megabytes int, executable bool) error {
	dir := d.Secrets(task)
	if os.Geteuid() != 0 || isMountPoint(dir) {
		return nil
	}
	uid, gid, ok := d.Owner(task, owner)
	if !ok {
		uid, gid = 0, 0
	}
	options := fmt.Sprintf("size=%dm,mode=%o,uid=%d,gid=%d", max(megabytes, defaultSecretsMB), uint32(mode), uid, max(gid, 0))
	flags := uintptr(unix.MS_NOSUID | unix.MS_NODEV)
	if !executable {
		flags |= unix.MS_NOEXEC
	}
	err := mountTmpfs(dir, flags, options)
	if errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) { // root in an unprivileged container: use a plain directory
		return nil
	}
	if err != nil {
		return fmt.Errorf("mount secrets of task %s: %w", task, err)
	}
	return nil
}

// mountTmpfs mounts a tmpfs that is not swapped out, if the kernel supports that.
func mountTmpfs(dir string, flags uintptr, options string) error {
	err := unix.Mount("tmpfs", dir, "tmpfs", flags, options+",noswap")
	if errors.Is(err, unix.EINVAL) { // noswap needs Linux 6.4
		err = unix.Mount("tmpfs", dir, "tmpfs", flags, options)
	}
	return err
}

func isMountPoint(dir string) bool {
	var here, above unix.Stat_t
	return unix.Stat(dir, &here) == nil && unix.Stat(dir+"/..", &above) == nil && here.Dev != above.Dev
}

// UnmountSecrets undoes MountSecrets and removes the secrets. A task that still has files open
// keeps them until it exits.
func (d Dir) UnmountSecrets(task string) error {
	dir := d.Secrets(task)
	if isMountPoint(dir) {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			return fmt.Errorf("unmount secrets of task %s: %w", task, err)
		}
	}
	return d.clearSecrets(task)
}
