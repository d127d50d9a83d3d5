// This file resolves a task's user and command, and creates its output pipes.

package supervise

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
)

// lookupCredential resolves a task's user: "name", "1000", "name:group" or "1000:1000". It returns
// nil for "", and for an unprivileged supervisor's own user.
func lookupCredential(name string) (*syscall.Credential, error) {
	if name == "" {
		return nil, nil
	}
	name, groupName, _ := strings.Cut(name, ":")
	cred := new(syscall.Credential)
	u, err := user.Lookup(name)
	if _, numeric := parseUint32(name); err != nil && numeric {
		u, err = user.LookupId(name)
	}
	uid, numeric := parseUint32(name)
	switch {
	case err == nil:
		uid, _ = parseUint32(u.Uid)
		cred.Gid, _ = parseUint32(u.Gid)
		ids, err := u.GroupIds()
		if err != nil {
			return nil, fmt.Errorf("look up groups of user %q: %w", name, err)
		}
		for _, id := range ids {
			if gid, ok := parseUint32(id); ok {
				cred.Groups = append(cred.Groups, gid)
			}
		}
	case numeric:
		cred.Gid = uid // a numeric user needs no passwd entry
	default:
		return nil, fmt.Errorf("look up user %q: no such user on this host", name)
	}
	cred.Uid = uid
	if groupName != "" {
		if cred.Gid, err = lookupGroupID(groupName); err != nil {
			return nil, err
		}
	}
	if os.Geteuid() != 0 {
		if int(cred.Uid) == os.Geteuid() && int(cred.Gid) == os.Getegid() {
			return nil, nil
		}
		return nil, fmt.Errorf("run as user %q: the agent must run as root to switch users", name)
	}
	return cred, nil
}

func lookupGroupID(name string) (uint32, error) {
	if g, err := user.LookupGroup(name); err == nil {
		gid, _ := parseUint32(g.Gid)
		return gid, nil
	}
	gid, ok := parseUint32(name)
	if !ok {
		return 0, fmt.Errorf("look up group %q: no such group on this host", name)
	}
	return gid, nil
}

func parseUint32(s string) (uint32, bool) {
	n, err := strconv.ParseUint(s, 10, 32)
	return uint32(n), err == nil
}

// isExecDenied reports whether the kernel denies a user execute or search permission on path; a nil
// cred means this process's user. Any other error counts as not denied.
func isExecDenied(cred *syscall.Credential, path string) bool {
	if cred == nil {
		return unix.Faccessat2(unix.AT_FDCWD, path, unix.X_OK, unix.AT_EACCESS) == unix.EACCES
	}
	result := make(chan bool)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() { // the main thread cannot be discarded: keep it busy so that another is used
			defer runtime.UnlockOSThread()
			result <- isExecDenied(cred, path)
			return
		}
		// Never unlock: the thread must exit, because its credentials have changed.
		result <- setThreadFSCredential(cred) && isExecDenied(nil, path)
	}()
	return <-result
}

// setThreadFSCredential switches only the thread's file system credentials, so that the user cannot
// signal or trace the supervisor.
func setThreadFSCredential(cred *syscall.Credential) bool {
	groups := make([]int, len(cred.Groups))
	for i, gid := range cred.Groups {
		groups[i] = int(gid)
	}
	if err := unix.Setgroups(groups); err != nil {
		return false
	}
	unix.Setfsgid(int(cred.Gid))
	unix.Setfsuid(int(cred.Uid))
	gid, _ := unix.SetfsgidRetGid(-1) // -1 only queries the current value
	uid, _ := unix.SetfsuidRetUid(-1)
	return uint32(gid) == cred.Gid && uint32(uid) == cred.Uid
}

// lookPath finds a command like a shell with the task's mounts, environment and working directory.
func lookPath(seen container.Isolation, command, dir string, env []string) (string, error) {
	if strings.ContainsRune(command, '/') {
		return command, nil
	}
	path := "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	for _, e := range env {
		if value, ok := strings.CutPrefix(e, "PATH="); ok {
			path = value
		}
	}
	for _, p := range filepath.SplitList(path) {
		if !filepath.IsAbs(p) {
			p = filepath.Join(dir, p)
		}
		file := filepath.Join(p, command)
		if st, err := os.Stat(seen.HostPath(file)); err == nil && st.Mode().IsRegular() && st.Mode()&0o111 != 0 {
			return file, nil
		}
	}
	return "", fmt.Errorf("run %q: not found in PATH %q", command, path)
}

// outputPipe is a task's named pipe, with both ends open.
type outputPipe struct {
	path string
	r    int // nonblocking
	w    int // blocking; also open for reading, so that the task never gets SIGPIPE
}

// makePipe creates or reopens a named pipe, owned by the task's user.
func makePipe(path string, cred *syscall.Credential) (p outputPipe, err error) {
	p = outputPipe{path: path, r: -1, w: -1}
	defer func() {
		if err != nil {
			p.close()
			err = fmt.Errorf("create output pipe: %w", err)
		}
	}()
	if err := unix.Mkfifo(path, 0o600); err != nil && !errors.Is(err, fs.ErrExist) {
		return p, err
	}
	if cred != nil {
		if err := os.Chown(path, int(cred.Uid), int(cred.Gid)); err != nil {
			return p, err
		}
	}
	if p.w, err = unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC, 0); err != nil {
		return p, err
	}
	p.r, err = unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	return p, err
}

func (p outputPipe) close() {
	for _, fd := range []int{p.r, p.w} {
		if fd >= 0 {
			unix.Close(fd)
		}
	}
	os.Remove(p.path)
}
