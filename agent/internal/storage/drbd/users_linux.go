// This file finds and kills the processes that use a resource. It reads only /proc, so it needs no
// driver, container engine or supervisor, all of which may be blocked on the device.

package drbd

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const drbdMajor = 147

func deviceNumber(dev uint64) string { return fmt.Sprintf("%d:%d", unix.Major(dev), unix.Minor(dev)) }

// mount is a directory of a file system, and where it is mounted.
type mount struct{ root, point string }

func (r Resource) mountsOf(pid string) []mount {
	return parseMounts(readText("/proc/"+pid+"/mountinfo"), deviceNumber(unix.Mkdev(drbdMajor, uint32(r.Minor))))
}

func parseMounts(mountinfo, device string) (all []mount) {
	for line := range strings.Lines(mountinfo) {
		if fields := strings.SplitN(line, " ", 6); len(fields) == 6 && fields[2] == device {
			point, _ := strconv.Unquote(`"` + strings.ReplaceAll(fields[4], `"`, `\"`) + `"`) // decodes octal escapes
			all = append(all, mount{fields[3], point})
		}
	}
	return all
}

// hasOwnMount reports whether a mount namespace was given the volume, as a task's is. Many others only
// have copies of the host's mounts, possibly below another directory.
func hasOwnMount(mounts, host []mount) bool {
	tail := func(m mount) string { return path.Join(path.Base(path.Dir(m.point)), path.Base(m.point)) }
	return slices.ContainsFunc(mounts, func(m mount) bool {
		return m.root != "/" && !slices.ContainsFunc(host, func(h mount) bool { return h.root == m.root && tail(h) == tail(m) })
	})
}

// hasOpenFile reports whether the process has the device or one of its files open.
func (r Resource) hasOpenFile(pid string) bool {
	links := []string{"cwd", "exe"}
	fds, _ := os.ReadDir("/proc/" + pid + "/fd")
	for _, fd := range fds {
		links = append(links, "fd/"+fd.Name())
	}
	return slices.ContainsFunc(links, func(link string) bool {
		var file unix.Statx_t // DONT_SYNC, because the file may be on an unreachable server
		if unix.Statx(unix.AT_FDCWD, "/proc/"+pid+"/"+link, unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &file) != nil {
			return false
		}
		if file.Mode&unix.S_IFMT == unix.S_IFBLK {
			return file.Rdev_major == drbdMajor && int(file.Rdev_minor) == r.Minor
		}
		return file.Dev_major == drbdMajor && int(file.Dev_minor) == r.Minor
	})
}

func (r Resource) isUser(pid string, host []mount) bool {
	mounts := r.mountsOf(pid)
	// The host's mounts are read again, because a subpath may have been mounted meanwhile.
	return hasOwnMount(mounts, host) && hasOwnMount(mounts, r.mountsOf("self")) || r.hasOpenFile(pid)
}

// KillUsers sends SIGKILL to every process that uses the resource, except init, this process and the
// supervisor. It does not wait: a process that is frozen or blocked never runs its own code again.
func (r Resource) KillUsers(supervisorPID int) error {
	handled := map[int]bool{1: true, os.Getpid(): true, supervisorPID: true}
	for again := true; again; { // a user may have forked
		again = false
		host := r.mountsOf("self")
		entries, err := os.ReadDir("/proc")
		if err != nil {
			return err
		}
		for _, entry := range entries {
			pid, err := strconv.Atoi(entry.Name())
			if err != nil || handled[pid] || !r.isUser(entry.Name(), host) {
				continue
			}
			if err := unix.Kill(pid, unix.SIGKILL); err != nil && err != unix.ESRCH {
				return fmt.Errorf("kill process %d: %w", pid, err)
			}
			handled[pid], again = true, true
		}
	}
	return nil
}
