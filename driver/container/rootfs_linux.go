// This file resolves paths, users and executables in a container's root file system without
// following links out of it.

package container

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/container/userdb"
)

// rootFS is a container's root directory, opened from the host. Its methods take container paths.
// Symbolic links cannot lead out of it, even if they are changed concurrently.
type rootFS struct {
	fd    int
	noDev bool // no device filter is in force, so mounts must disable device nodes
}

// fdPath returns the /proc path of a file descriptor.
func fdPath(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

func (r rootFS) open(name string, flags int) (int, error) {
	for {
		fd, err := unix.Openat2(r.fd, name, &unix.OpenHow{Flags: uint64(flags | unix.O_CLOEXEC), Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS})
		if err != unix.EAGAIN && err != unix.EINTR { // EAGAIN means a concurrent rename
			return fd, err
		}
	}
}

// ensurePath opens name, creating it as a directory or file if it is missing. The caller must close
// the descriptor.
func (r rootFS) ensurePath(name string, isDir bool) (int, error) {
	fd, err := r.createPath(path.Clean("/"+name), isDir, 40) // the kernel's limit on symbolic links
	if err != nil {
		return -1, fmt.Errorf("create %s in the container: %w", name, err)
	}
	return fd, nil
}

func (r rootFS) createPath(name string, isDir bool, links int) (int, error) {
	fd, err := r.open(name, unix.O_PATH)
	if err != unix.ENOENT {
		return fd, err
	}
	if links == 0 {
		return -1, unix.ELOOP
	}
	parent, err := r.createPath(path.Dir(name), true, links-1)
	if err != nil {
		return -1, err
	}
	defer unix.Close(parent)
	var target [unix.PathMax]byte
	if n, err := unix.Readlinkat(parent, path.Base(name), target[:]); err == nil { // a dangling link
		to := string(target[:n])
		if !path.IsAbs(to) {
			to = path.Join(path.Dir(name), to)
		}
		return r.createPath(path.Clean("/"+to), isDir, links-1)
	}
	if isDir {
		err = unix.Mkdirat(parent, path.Base(name), 0o755)
	} else {
		err = unix.Mknodat(parent, path.Base(name), unix.S_IFREG|0o644, 0)
	}
	if err != nil && err != unix.EEXIST {
		return -1, err
	}
	return r.open(name, unix.O_PATH)
}

// replaceWithLink makes name a symbolic link to target. A directory of that name is kept.
func (r rootFS) replaceWithLink(name, target string) error {
	dir, err := r.ensurePath(path.Dir(name), true)
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	unix.Unlinkat(dir, path.Base(name), 0) // usually there is none
	if err := unix.Symlinkat(target, dir, path.Base(name)); err != nil && err != unix.EEXIST {
		return fmt.Errorf("create %s in the container: %w", name, err)
	}
	return nil
}

// realPath returns the container path of an open file, without symbolic links.
func (r rootFS) realPath(fd int) (string, error) {
	top, err := os.Readlink(fdPath(r.fd))
	if err != nil {
		return "", err
	}
	name, err := os.Readlink(fdPath(fd))
	return path.Join("/", strings.TrimPrefix(name, top)), err
}

var errNotRegular = errors.New("not a regular file")

// reopenRegular opens the file of an O_PATH descriptor, if it is a regular file. A container can put
// a device node at any path, and its device filter does not apply to this process.
func reopenRegular(fd, flags int) (int, error) {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return -1, err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return -1, errNotRegular
	}
	return unix.Open(fdPath(fd), flags|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
}

// readFile returns the contents of a small file in the container, or nil if it does not exist.
func (r rootFS) readFile(name string) ([]byte, error) {
	fd, err := r.open(name, unix.O_PATH)
	if err == nil {
		defer unix.Close(fd)
		fd, err = reopenRegular(fd, unix.O_RDONLY)
	}
	if err == unix.ENOENT || err == unix.ENOTDIR || err == errNotRegular {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read %s in the container: %w", name, err)
	}
	f := os.NewFile(uintptr(fd), name)
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, 4<<20))
	if err != nil {
		return nil, fmt.Errorf("read %s in the container: %w", name, err)
	}
	return text, nil
}

// mount mounts source at target, creating the mount point if necessary.
func (r rootFS) mount(source, target, kind string, flags uintptr, options string, isDir bool) error {
	fd, err := r.ensurePath(target, isDir)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if err := unix.Mount(source, fdPath(fd), kind, flags, options); err != nil {
		return fmt.Errorf("mount %s in the container: %w", target, err)
	}
	return nil
}

// setMountAttr sets attributes on a mount and, if recursive, on its submounts.
func (r rootFS) setMountAttr(target string, attributes uint64, recursive bool) error {
	fd, err := r.open(target, unix.O_PATH)
	if err != nil {
		return fmt.Errorf("find %s in the container: %w", target, err)
	}
	defer unix.Close(fd)
	flags := uint(unix.AT_EMPTY_PATH)
	if recursive {
		flags |= unix.AT_RECURSIVE
	}
	err = unix.MountSetattr(fd, "", flags, &unix.MountAttr{Attr_set: attributes})
	if err == unix.ENOSYS {
		err = fmt.Errorf("%w: Linux 5.12 or newer is required", err)
	}
	if err != nil {
		return fmt.Errorf("restrict %s in the container: %w", target, err)
	}
	return nil
}

// credentials identifies the user that a task runs as.
type credentials struct {
	uid, gid int
	groups   []int
	home     string
}

// lookupUser resolves "name", "1000", "name:group" or "1000:1000" in the container's files; ""
// means root. An unknown UID is valid, and gets root's group.
func (r rootFS) lookupUser(name string, extraGroups []string) (p credentials, err error) {
	passwd, err := r.readFile("/etc/passwd")
	if err != nil {
		return p, err
	}
	groups, err := r.readFile("/etc/group")
	if err != nil {
		return p, err
	}
	name, group, grouped := strings.Cut(name, ":")
	name = cmp.Or(name, "0")
	p.home = "/"
	if u, found := userdb.FindUser(string(passwd), name); found {
		name, p.uid, p.gid, p.home = u.Name, u.Uid, u.Gid, u.Home
	} else if p.uid, err = parseID(name); err != nil {
		return p, fmt.Errorf("run as user %q: not found in the container's /etc/passwd", name)
	}
	number := func(group string) (int, error) {
		if n, err := parseID(group); err == nil {
			return n, nil
		}
		n, found := userdb.GroupID(string(groups), group)
		if !found {
			return 0, fmt.Errorf("run as group %q: not found in the container's /etc/group", group)
		}
		return n, nil
	}
	if grouped && group != "" {
		if p.gid, err = number(group); err != nil {
			return p, err
		}
	} else {
		for _, g := range userdb.Groups(string(groups)) {
			if slices.Contains(g.List, name) {
				p.groups = append(p.groups, g.Gid)
			}
		}
	}
	for _, group := range extraGroups {
		n, err := number(group)
		if err != nil {
			return p, err
		}
		p.groups = append(p.groups, n)
	}
	p.groups = append(p.groups, p.gid) // a file can deny a group what it allows others; changing the GID must not bypass that
	slices.Sort(p.groups)
	p.groups = slices.Compact(p.groups)
	return p, nil
}

func parseID(text string) (int, error) {
	n, err := strconv.ParseUint(text, 10, 31)
	return int(n), err
}

// lookPath finds a command as a shell in the container would.
func (r rootFS) lookPath(command, dir string, env []string) (string, error) {
	candidates := []string{command}
	if !strings.Contains(command, "/") {
		candidates = nil
		for _, pathDir := range filepath.SplitList(getenv(env, "PATH")) {
			candidates = append(candidates, path.Join("/", dir, pathDir, command))
			if path.IsAbs(pathDir) {
				candidates[len(candidates)-1] = path.Join(pathDir, command)
			}
		}
	} else if !path.IsAbs(command) {
		candidates = []string{path.Join("/", dir, command)}
	}
	reason := "not found in the container"
	if !strings.Contains(command, "/") {
		reason = fmt.Sprintf("not found in the container's PATH (%s)", getenv(env, "PATH"))
	}
	for _, candidate := range candidates {
		fd, err := r.open(candidate, unix.O_PATH)
		if err != nil {
			continue
		}
		var st unix.Stat_t
		err = unix.Fstat(fd, &st)
		unix.Close(fd)
		switch {
		case err != nil:
		case st.Mode&unix.S_IFMT == unix.S_IFDIR:
			reason = candidate + " is a directory"
		case st.Mode&0o111 == 0:
			reason = candidate + " is not executable: run chmod +x on it in the image"
		default:
			return candidate, nil
		}
	}
	return "", &unrunnableError{fmt.Errorf("run %q: %s", command, reason)}
}

func getenv(env []string, name string) string {
	value := ""
	for _, line := range env {
		if text, ok := strings.CutPrefix(line, name+"="); ok {
			value = text
		}
	}
	return value
}

// ErrUnrunnable marks a start failure that a retry cannot fix.
var ErrUnrunnable = errors.New("the command cannot be executed")

// unrunnableError matches ErrUnrunnable and keeps the text of its cause.
type unrunnableError struct{ error }

func (e *unrunnableError) Is(target error) bool { return target == ErrUnrunnable }
func (e *unrunnableError) Unwrap() error        { return errors.Unwrap(e.error) }
