// This file copies files out of and into a running container, from the host.

package container

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// Files is the file system of a running container, with its mounts. Symbolic links cannot lead out of
// it, and read-only mounts stay read-only. It never opens a device, or a file of /proc or /sys,
// because the container's restrictions on those do not apply to this process.
type Files struct{ root rootFS }

// OpenFiles opens the file system of the container that has the process. The caller must close it.
func OpenFiles(pid int) (*Files, error) {
	fd, err := unix.Open("/proc/"+strconv.Itoa(pid)+"/root", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open the container's root: %w", err)
	}
	var root, host unix.Stat_t
	if err = errors.Join(unix.Fstat(fd, &root), unix.Stat("/", &host)); err == nil && root.Dev == host.Dev && root.Ino == host.Ino {
		err = fmt.Errorf("process %d is not in a container", pid)
	}
	if err != nil {
		unix.Close(fd)
		return nil, err
	}
	return &Files{rootFS{fd: fd}}, nil
}

// Close releases the file system.
func (f *Files) Close() error { return unix.Close(f.root.fd) }

var errKernelFiles = errors.New("files of /proc and /sys cannot be copied")

// isKernelFS reports whether a file is an interface of the kernel, or whether that is unknown.
func isKernelFS(fd int) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) != nil || slices.Contains([]uint32{unix.PROC_SUPER_MAGIC, unix.SYSFS_MAGIC, unix.CGROUP_SUPER_MAGIC,
		unix.CGROUP2_SUPER_MAGIC, unix.DEBUGFS_MAGIC, unix.TRACEFS_MAGIC, unix.SECURITYFS_MAGIC, unix.BPF_FS_MAGIC, unix.EFIVARFS_MAGIC}, uint32(st.Type))
}

// openPath returns an O_PATH descriptor of name.
func (f *Files) openPath(name string, flags int) (*os.File, error) {
	fd, err := f.root.open(name, unix.O_PATH|flags)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// resolve returns name without symbolic links.
func (f *Files) resolve(name string, flags int) (string, error) {
	file, err := f.openPath(name, flags)
	if err != nil {
		return "", err
	}
	defer file.Close()
	return f.root.realPath(int(file.Fd()))
}

func readLink(link *os.File) (string, error) {
	var target [unix.PathMax]byte
	n, err := unix.Readlinkat(int(link.Fd()), "", target[:])
	return string(target[:max(n, 0)]), err
}

// Stat describes a file, or the symbolic link of that name.
func (f *Files) Stat(name string) (found cluster.ContainerPath, err error) {
	file, err := f.openPath(name, unix.O_NOFOLLOW)
	if err != nil {
		return found, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return found, err
	}
	if found.Mode = info.Mode(); found.Mode&fs.ModeSymlink == 0 {
		return found, nil
	}
	if found.LinkTarget, err = f.resolve(name, 0); !errors.Is(err, fs.ErrNotExist) {
		return found, err
	}
	if found.LinkTarget, err = readLink(file); err != nil || path.IsAbs(found.LinkTarget) { // it dangles
		return found, err
	}
	dir, err := f.resolve(path.Dir(name), 0)
	found.LinkTarget = path.Join(dir, found.LinkTarget)
	return found, err
}

// WriteArchive writes a file or directory as a tar archive, named by the last element of name.
// Sockets are left out.
func (f *Files) WriteArchive(ctx context.Context, name string, to io.Writer) error {
	file, err := f.openPath(name, unix.O_NOFOLLOW)
	if err != nil {
		return err
	}
	defer file.Close()
	if isKernelFS(int(file.Fd())) {
		return errKernelFiles
	}
	w := archiveWriter{tar.NewWriter(to), map[[2]uint64]string{}}
	if err := w.add(ctx, file, path.Base(name)); err != nil {
		return err
	}
	return w.Close()
}

type archiveWriter struct {
	*tar.Writer
	linked map[[2]uint64]string // the first name of each file with hard links, by device and inode
}

// add writes the entries of an O_PATH descriptor.
func (w archiveWriter) add(ctx context.Context, file *os.File, name string) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	header, err := w.header(file, name)
	if err == nil && header != nil {
		err = w.WriteHeader(header)
	}
	switch {
	case err != nil || header == nil:
	case header.Typeflag == tar.TypeReg:
		err = w.addContent(file, header.Size)
	case header.Typeflag == tar.TypeDir && !isKernelFS(int(file.Fd())):
		return w.addChildren(ctx, file, name)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", file.Name(), err)
	}
	return nil
}

// header returns nil for a file that is left out.
func (w archiveWriter) header(file *os.File, name string) (*tar.Header, error) {
	if len(name) > unix.PathMax { // each level holds a descriptor
		return nil, unix.ENAMETOOLONG
	}
	info, err := file.Stat()
	if err != nil || info.Mode()&fs.ModeSocket != 0 || !info.IsDir() && isKernelFS(int(file.Fd())) {
		return nil, err
	}
	target := ""
	if info.Mode()&fs.ModeSymlink != 0 {
		if target, err = readLink(file); err != nil {
			return nil, err
		}
	}
	header, err := tar.FileInfoHeader(info, target)
	if err != nil {
		return nil, err
	}
	header.Name, header.Uname, header.Gname = name, "", "" // the names would be the host's
	var st unix.Stat_t
	if info.IsDir() {
		header.Name += "/"
	} else if info.Mode().IsRegular() && unix.Fstat(int(file.Fd()), &st) == nil && st.Nlink > 1 {
		id := [2]uint64{uint64(st.Dev), uint64(st.Ino)}
		if first, seen := w.linked[id]; seen {
			header.Typeflag, header.Linkname, header.Size = tar.TypeLink, first, 0
		} else {
			w.linked[id] = name
		}
	}
	return header, nil
}

func (w archiveWriter) addContent(file *os.File, size int64) error {
	fd, err := reopenRegular(int(file.Fd()), unix.O_RDONLY)
	if err != nil {
		return err
	}
	content := os.NewFile(uintptr(fd), file.Name())
	defer content.Close()
	if _, err = io.CopyN(w, content, size); err == io.EOF {
		return errors.New("the file shrank meanwhile: stop the program that writes to it")
	}
	return err
}

func (w archiveWriter) addChildren(ctx context.Context, dir *os.File, name string) error {
	children, err := os.ReadDir(fdPath(int(dir.Fd())))
	if err != nil {
		return fmt.Errorf("list %s: %w", dir.Name(), errors.Unwrap(err))
	}
	for _, entry := range children {
		full := path.Join(dir.Name(), entry.Name())
		fd, err := unix.Openat(int(dir.Fd()), entry.Name(), unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
		if err == unix.ENOENT { // it was deleted meanwhile
			continue
		}
		if err != nil {
			return &fs.PathError{Op: "open", Path: full, Err: err}
		}
		child := os.NewFile(uintptr(fd), full)
		err = w.add(ctx, child, name+"/"+entry.Name())
		child.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// Extract extracts the files, directories and links of a tar archive into an existing directory.
// They get the archive's owners, or else owner, which names a user of the container.
func (f *Files) Extract(archive io.Reader, dir, owner string) error {
	dir, err := f.resolve(dir, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	var user credentials
	if owner != "" {
		if user, err = f.root.lookupUser(owner, nil); err != nil {
			return err
		}
	}
	var dirs []*tar.Header
	for entries := tar.NewReader(archive); ; {
		h, err := entries.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return fmt.Errorf("read the archive: %w", err)
		}
		if h.Name = path.Join(dir, path.Clean("/"+h.Name)); h.Name == dir || h.Typeflag == tar.TypeXGlobalHeader {
			continue
		}
		if owner != "" {
			h.Uid, h.Gid = user.uid, user.gid
		}
		switch h.Typeflag {
		case tar.TypeLink:
			h.Linkname = path.Join(dir, path.Clean("/"+h.Linkname))
		case tar.TypeDir:
			dirs = append(dirs, h)
		}
		if err := f.inParent(h.Name, func(parent int) error { return f.create(parent, h, entries) }); err != nil {
			return err
		}
	}
	for _, h := range dirs { // their entries have changed their times
		if err := f.inParent(h.Name, func(parent int) error { return setTimes(parent, h) }); err != nil {
			return err
		}
	}
	return nil
}

// inParent calls write with the directory that has name, which it creates if it is missing.
func (f *Files) inParent(name string, write func(parent int) error) error {
	parent, err := f.root.ensurePath(path.Dir(name), true)
	if err != nil {
		return err
	}
	defer unix.Close(parent)
	if err = errKernelFiles; !isKernelFS(parent) {
		err = write(parent)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

// create writes one entry of an archive. Its names are container paths.
func (f *Files) create(parent int, h *tar.Header, content io.Reader) (err error) {
	name := path.Base(h.Name)
	var old unix.Stat_t
	if unix.Fstatat(parent, name, &old, unix.AT_SYMLINK_NOFOLLOW) == nil && (old.Mode&unix.S_IFMT == unix.S_IFDIR) != (h.Typeflag == tar.TypeDir) {
		return errors.New("a file and a directory cannot replace each other: remove the existing one")
	}
	switch h.Typeflag {
	case tar.TypeDir:
		err = createDir(parent, h)
	case tar.TypeReg, tar.TypeGNUSparse:
		err = createFile(parent, h, content)
	case tar.TypeSymlink:
		unix.Unlinkat(parent, name, 0) // Symlinkat fails if the name is still taken
		if err = unix.Symlinkat(h.Linkname, parent, name); err == nil {
			err = unix.Fchownat(parent, name, h.Uid, h.Gid, unix.AT_SYMLINK_NOFOLLOW)
		}
	case tar.TypeLink:
		return f.inParent(h.Linkname, func(from int) error {
			unix.Unlinkat(parent, name, 0) // likewise
			return unix.Linkat(from, path.Base(h.Linkname), parent, name, 0)
		})
	default:
		err = errors.New("devices and named pipes cannot be copied into a container")
	}
	if err != nil {
		return err
	}
	return setTimes(parent, h)
}

func createDir(parent int, h *tar.Header) error {
	if err := unix.Mkdirat(parent, path.Base(h.Name), 0o700); err != nil && err != unix.EEXIST {
		return err
	}
	fd, err := unix.Openat(parent, path.Base(h.Name), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return setOwnerAndMode(fd, h)
}

func createFile(parent int, h *tar.Header, content io.Reader) error {
	name, fd := path.Base(h.Name), -1
	err := unix.Unlinkat(parent, name, 0)
	switch err {
	case unix.EBUSY:
		fd, err = truncateMountedFile(parent, name)
	case nil, unix.ENOENT:
		fd, err = unix.Openat(parent, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	}
	if err != nil {
		return err
	}
	file := os.NewFile(uintptr(fd), name)
	var dst io.Writer = file
	if h.PAXRecords[treecopy.PAXSparsePrefix+"major"] != "" {
		dst = fstree.SparseWriter{File: file}
	}
	_, err = io.Copy(dst, content)
	if err == nil {
		err = file.Truncate(h.Size) // the file may end with a hole
	}
	if err == nil {
		err = setOwnerAndMode(fd, h)
	}
	return errors.Join(err, file.Close())
}

// truncateMountedFile opens a file that is a mount point, and so cannot be replaced.
func truncateMountedFile(parent int, name string) (int, error) {
	fd, err := unix.Openat(parent, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(fd)
	if isKernelFS(fd) {
		return -1, errKernelFiles
	}
	return reopenRegular(fd, unix.O_WRONLY|unix.O_TRUNC)
}

func setOwnerAndMode(fd int, h *tar.Header) error {
	if isKernelFS(fd) {
		return errKernelFiles
	}
	if err := unix.Fchown(fd, h.Uid, h.Gid); err != nil { // first, because it clears the setuid bit
		return err
	}
	return unix.Fchmod(fd, uint32(h.Mode&0o7777))
}

func setTimes(parent int, h *tar.Header) error {
	return fstree.SetTimeAt(parent, path.Base(h.Name), h.ModTime)
}
