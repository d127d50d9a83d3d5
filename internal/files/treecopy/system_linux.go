// This file has the Linux system calls for extended attributes, sparse files, device files and
// syncing.

package treecopy

import (
	"archive/tar"
	"errors"
	"fmt"
	"os"
	"path"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/files/fstree"
)

// nonBlocking keeps the open of a named pipe from waiting for a peer.
const nonBlocking = unix.O_NONBLOCK

// SetStat fills in the owner, inode, link count, ctime and device numbers.
func (e *Entry) SetStat(info os.FileInfo) {
	s := info.Sys().(*syscall.Stat_t)
	e.UID, e.GID, e.Links = int(s.Uid), int(s.Gid), uint64(s.Nlink)
	e.ID = Inode{uint64(s.Dev), s.Ino}
	e.version = fileVersion{info.Size(), syscall.TimespecToNsec(s.Ctim), info.Mode(), s.Uid, s.Gid}
	e.Major, e.Minor = unix.Major(uint64(s.Rdev)), unix.Minor(uint64(s.Rdev))
}

// readXattrs returns an open file's extended attributes.
func readXattrs(f *os.File) (all map[string]string, err error) {
	err = fstree.RetryInterrupted(func() error {
		all, err = collectXattrs(
			func(names []byte) (int, error) { return unix.Flistxattr(int(f.Fd()), names) },
			func(name string, value []byte) (int, error) { return unix.Fgetxattr(int(f.Fd()), name, value) })
		return err
	})
	return all, err
}

// readXattrsByName returns the extended attributes of a symlink or special file.
func readXattrsByName(root *os.Root, file string) (all map[string]string, err error) {
	err = withPinnedPath(root, file, func(pinned string) error {
		all, err = collectXattrs(
			func(names []byte) (int, error) { return unix.Llistxattr(pinned, names) },
			func(name string, value []byte) (int, error) { return unix.Lgetxattr(pinned, name, value) })
		return err
	})
	if errors.Is(err, unix.ENOENT) { // the file was removed, or /proc is not mounted
		return nil, nil
	}
	return all, err
}

func setXattrByName(root *os.Root, file, name, value string) error {
	return withPinnedPath(root, file, func(pinned string) error { return unix.Lsetxattr(pinned, name, []byte(value), 0) })
}

// withPinnedPath calls use with a path of the file that stays inside root, even if a task replaces
// a parent directory with a symlink.
func withPinnedPath(root *os.Root, file string, use func(pinned string) error) error {
	dir, err := root.OpenFile(path.Dir(file), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	pinned := fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), path.Base(file))
	return fstree.RetryInterrupted(func() error { return use(pinned) })
}

// collectXattrs reads all extended attributes except SELinux labels, which each host assigns
// itself, and the ACLs that an NFSv4 client shows for every file, which no other file system accepts.
func collectXattrs(list func(names []byte) (int, error), get func(name string, value []byte) (int, error)) (map[string]string, error) {
	names := make([]byte, 64<<10) // the kernel's maximum
	n, err := list(names)
	if errors.Is(err, unix.ENOTSUP) || err == nil && n == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	all := map[string]string{}
	value := make([]byte, 64<<10)
	for name := range strings.SplitSeq(strings.TrimSuffix(string(names[:n]), "\x00"), "\x00") {
		if name == "security.selinux" || strings.HasPrefix(name, "system.nfs4_") {
			continue
		}
		if strings.Contains(name, "=") {
			return nil, fmt.Errorf("%q contains a character that tar cannot store", name)
		}
		n, err := get(name, value)
		if err != nil {
			return nil, err
		}
		all[name] = string(value[:n])
	}
	return all, nil
}

func setXattr(f *os.File, name, value string) error {
	return fstree.RetryInterrupted(func() error { return unix.Fsetxattr(int(f.Fd()), name, []byte(value), 0) })
}

// DataExtents returns the ranges of a file that contain data, as opposed to holes.
func DataExtents(f *os.File, size int64) (extents []Extent, err error) {
	seek := func() error {
		return fstree.RetryInterrupted(func() (err error) { extents, err = seekExtents(f, size); return err })
	}
	if err = seek(); !errors.Is(err, unix.EACCES) {
		return extents, err
	}
	info, err := f.Stat() // NFS seeks as the caller, and not as the user who has opened the file
	if err == nil {
		err = fstree.OwnerOf(info).Do(seek)
	}
	return extents, err
}

func seekExtents(f *os.File, size int64) (extents []Extent, err error) {
	for at := int64(0); at < size; {
		from, err := unix.Seek(int(f.Fd()), at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) { // only a hole remains
			return extents, nil
		}
		if err != nil {
			return nil, err
		}
		if at, err = unix.Seek(int(f.Fd()), from, unix.SEEK_HOLE); err != nil {
			return nil, err
		}
		if from < size {
			extents = append(extents, Extent{from, min(at, size) - from})
		}
	}
	return extents, nil
}

// makePipe creates a named pipe.
func makePipe(root *os.Root, name string) error {
	dir, err := root.Open(path.Dir(name))
	if err != nil {
		return err
	}
	defer dir.Close()
	return fstree.RetryInterrupted(func() error { return unix.Mknodat(int(dir.Fd()), path.Base(name), unix.S_IFIFO|0o600, 0) })
}

// makeDevice creates a device file. The error is fs.ErrPermission if the process lacks the
// privilege.
func makeDevice(root *os.Root, h *tar.Header) error {
	dir, err := root.Open(path.Dir(h.Name))
	if err != nil {
		return err
	}
	defer dir.Close()
	kind := uint32(unix.S_IFCHR)
	if h.Typeflag == tar.TypeBlock {
		kind = unix.S_IFBLK
	}
	number := int(unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor)))
	return fstree.RetryInterrupted(func() error { return unix.Mknodat(int(dir.Fd()), path.Base(h.Name), kind|0o600, number) })
}

// SyncFilesystem flushes the file system that contains path.
func SyncFilesystem(path string) error {
	dir, err := fstree.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return fstree.RetryInterrupted(func() error { return unix.Syncfs(int(dir.Fd())) })
}

// startWriteback starts writing a range of the file to disk. Errors surface in the final sync.
func startWriteback(f *os.File, from, length int64) {
	_ = unix.SyncFileRange(int(f.Fd()), from, length, unix.SYNC_FILE_RANGE_WRITE)
}

// dropCache evicts the clean pages of a file.
func dropCache(f *os.File) { _ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) }

// cloneFile makes an empty file share the blocks of another, if their file system has reflinks.
func cloneFile(into, from *os.File) error { return unix.IoctlFileClone(int(into.Fd()), int(from.Fd())) }

// removeXattrs removes those extended attributes of a directory that a copy includes.
func removeXattrs(root *os.Root, dir string) error {
	f, err := root.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	all, err := readXattrs(f)
	for name := range all {
		err = errors.Join(err, unix.Fremovexattr(int(f.Fd()), name))
	}
	return err
}
