// This file allocates a container's TTY.

package container

import (
	"errors"
	"fmt"
	"syscall"

	"golang.org/x/sys/unix"
)

// openPTY allocates a pseudo-terminal in the container's devpts. The task uses slave for all its
// streams, and its output is read from master.
func (r rootFS) openPTY() (master, slave int, err error) {
	if master, err = OpenPTYMaster(r.fd); err != nil {
		return -1, -1, fmt.Errorf("create a terminal in the container: %w", err)
	}
	if err = unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 0); err == nil {
		peer, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(master), unix.TIOCGPTPEER, unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC)
		if slave = int(peer); errno != 0 {
			err = errno
		}
	}
	if err == nil { // as in Docker
		if err = r.mount(fdPath(slave), "/dev/console", "", unix.MS_BIND, "", false); err != nil {
			unix.Close(slave)
		}
	}
	if err != nil {
		unix.Close(master)
		return -1, -1, fmt.Errorf("create a terminal in the container: %w", err)
	}
	return master, slave, nil
}

// OpenPTYMaster allocates a pseudo-terminal in the devpts below an open root directory. A container
// controls its files, so it follows no symbolic link and opens nothing outside a devpts.
func OpenPTYMaster(root int) (int, error) {
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(root, "dev/pts/ptmx", &how)
	if err != nil {
		return -1, err
	}
	defer unix.Close(fd)
	if !isOnFilesystem(fd, unix.DEVPTS_SUPER_MAGIC) {
		return -1, errors.New("/dev/pts is not a devpts file system")
	}
	return unix.Open(fdPath(fd), unix.O_RDWR|unix.O_NOCTTY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
}

// isOnFilesystem reports whether an open file is on a file system of the given type.
func isOnFilesystem(fd int, magic int64) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) == nil && int64(st.Type) == magic
}

// setControllingTTY makes the terminal the controlling TTY and the standard streams of the forked
// process.
func setControllingTTY(attr *syscall.ProcAttr, terminal int) {
	attr.Files = []uintptr{uintptr(terminal), uintptr(terminal), uintptr(terminal)}
	attr.Sys.Setsid, attr.Sys.Setctty, attr.Sys.Ctty = true, true, 0
}

// Terminal transfers ownership of the TTY's master descriptor to the caller, which reads the task's
// output from it. Closing it hangs up the TTY. Terminal returns -1 if there is no TTY, and on later
// calls.
func (l *Launcher) Terminal() int {
	fd := l.ptyMaster
	l.ptyMaster = -1
	return fd
}
