package container

import (
	"fmt"
	"syscall"

	"golang.org/x/sys/unix"
)

// openPTY makes a terminal among those of the box. theirs is what the task has for all of its streams; what it prints there is read from ours.
func (r rootFS) openPTY() (master, slave int, err error) {
	how := unix.OpenHow{Flags: unix.O_RDWR | unix.O_NOCTTY | unix.O_NONBLOCK | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_SYMLINKS}
	if master, err = unix.Openat2(r.fd, "dev/pts/ptmx", &how); err != nil {
		return -1, -1, fmt.Errorf("create a terminal in the container: %w", err)
	}
	if err = unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 0); err == nil {
		peer, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(master), unix.TIOCGPTPEER, unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC)
		if slave = int(peer); errno != 0 {
			err = errno
		}
	}
	if err == nil { // as engines have it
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

// setControllingTTY has what is forked begin at the terminal.
func setControllingTTY(attr *syscall.ProcAttr, terminal int) {
	attr.Files = []uintptr{uintptr(terminal), uintptr(terminal), uintptr(terminal)}
	attr.Sys.Setsid, attr.Sys.Setctty, attr.Sys.Ctty = true, true, 0
}

// Terminal hands over the other end of the task's terminal, once: what it prints is read there, and it is hung up when that is closed. -1: there is none.
func (e *Entry) Terminal() int {
	fd := e.ptyMaster
	e.ptyMaster = -1
	return fd
}
