// This file creates a socket in a directory that a task controls.

package taskapi

import (
	"errors"
	"fmt"
	"net"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
)

// listen replaces the socket in dir. Any user may connect to it, as the task's user may be known
// only to its image; the directory's mode keeps others out.
//
// The task may be running and may put a symbolic link in the socket's place, so all steps go through
// file descriptors. That also avoids the limit of 107 bytes for a socket's path.
func listen(dir string) (net.Listener, error) {
	dirFD, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	defer unix.Close(dirFD)
	if err := unix.Unlinkat(dirFD, cluster.TaskAPISocket, 0); err != nil && !errors.Is(err, unix.ENOENT) {
		return nil, err
	}
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: procPath(dirFD) + "/" + cluster.TaskAPISocket})
	if err != nil {
		return nil, err
	}
	listener.SetUnlinkOnClose(false) // the path is valid only while dirFD is open
	if err := makeAccessible(dirFD); err != nil {
		listener.Close()
		return nil, err
	}
	return listener, nil
}

func makeAccessible(dirFD int) error {
	fd, err := unix.Openat(dirFD, cluster.TaskAPISocket, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	var stat unix.Stat_t
	if err := unix.Fstat(fd, &stat); err != nil {
		return err
	}
	if stat.Mode&unix.S_IFMT != unix.S_IFSOCK || stat.Nlink != 1 {
		return errors.New("the socket was replaced by another file")
	}
	return unix.Chmod(procPath(fd), 0o666)
}

func procPath(fd int) string { return fmt.Sprintf("/proc/self/fd/%d", fd) }
