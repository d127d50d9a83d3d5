package volume

import (
	"archive/tar"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// nonBlocking keeps the opening of a pipe from waiting for somebody at its other end.
const nonBlocking = unix.O_NONBLOCK

// setStat notes whose the file is, and what tells it from others.
func (f *fileEntry) setStat(info os.FileInfo) {
	s := info.Sys().(*syscall.Stat_t)
	f.uid, f.gid, f.links = int(s.Uid), int(s.Gid), uint64(s.Nlink)
	f.id, f.ctime = inode{uint64(s.Dev), s.Ino}, syscall.TimespecToNsec(s.Ctim)
	f.major, f.minor = unix.Major(uint64(s.Rdev)), unix.Minor(uint64(s.Rdev))
}

// readXattrs are a file's extended attributes. Labels of SELinux belong to the machine, which gives its own.
func readXattrs(f *os.File) (map[string]string, error) {
	names := make([]byte, 64<<10) // the longest list
	n, err := unix.Flistxattr(int(f.Fd()), names)
	if errors.Is(err, unix.ENOTSUP) || err == nil && n == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	all := map[string]string{}
	value := make([]byte, 64<<10)
	for name := range strings.SplitSeq(strings.TrimSuffix(string(names[:n]), "\x00"), "\x00") {
		if name == "security.selinux" {
			continue
		}
		if strings.Contains(name, "=") {
			return nil, fmt.Errorf("%q contains a character that tar cannot store", name)
		}
		n, err := unix.Fgetxattr(int(f.Fd()), name, value)
		if err != nil {
			return nil, err
		}
		all[name] = string(value[:n])
	}
	return all, nil
}

func setXattr(f *os.File, name, value string) error {
	return unix.Fsetxattr(int(f.Fd()), name, []byte(value), 0)
}

// dataExtents are the parts of a file that have data.
func dataExtents(f *os.File, size int64) (extents []extent, err error) {
	for at := int64(0); at < size; {
		from, err := unix.Seek(int(f.Fd()), at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) { // nothing but a hole is left
			return extents, nil
		}
		if err != nil {
			return nil, err
		}
		if at, err = unix.Seek(int(f.Fd()), from, unix.SEEK_HOLE); err != nil {
			return nil, err
		}
		if from < size {
			extents = append(extents, extent{from, min(at, size) - from})
		}
	}
	return extents, nil
}

// makePipe makes a named pipe.
func makePipe(root *os.Root, name string) error {
	dir, err := root.Open(path.Dir(name))
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Mknodat(int(dir.Fd()), path.Base(name), unix.S_IFIFO|0o600, 0)
}

// makeDevice makes the file of a device. It is fs.ErrPermission where this process may not.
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
	return unix.Mknodat(int(dir.Fd()), path.Base(h.Name), kind|0o600, int(unix.Mkdev(uint32(h.Devmajor), uint32(h.Devminor))))
}

// setLinkTime says when a link was made.
func setLinkTime(root *os.Root, name string, at time.Time) error {
	dir, err := root.Open(path.Dir(name))
	if err != nil {
		return err
	}
	defer dir.Close()
	stamp := unix.NsecToTimespec(at.UnixNano())
	return unix.UtimesNanoAt(int(dir.Fd()), path.Base(name), []unix.Timespec{stamp, stamp}, unix.AT_SYMLINK_NOFOLLOW)
}

// syncFilesystem returns when all that was written to the folder is on its disk.
func syncFilesystem(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Syncfs(int(dir.Fd()))
}

// startWriteback has the disk begin with a part of a file. Whether it does shows when the disk is waited for.
func startWriteback(f *os.File, from, length int64) {
	_ = unix.SyncFileRange(int(f.Fd()), from, length, unix.SYNC_FILE_RANGE_WRITE)
}

// syncDir returns when the names in the folder are on the disk.
func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}

// mountPoint is where the disk is mounted that the path is on.
func mountPoint(path string) string {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return ""
	}
	disk := deviceOf(path)
	for path != "/" && deviceOf(filepath.Dir(path)) == disk {
		path = filepath.Dir(path)
	}
	return path
}

func deviceOf(path string) uint64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return uint64(info.Sys().(*syscall.Stat_t).Dev)
}

// freeBytes is how many bytes are free where the folder is, less than 0 if nobody knows.
func freeBytes(path string) int64 {
	var disk unix.Statfs_t
	if err := unix.Statfs(path, &disk); err != nil {
		return -1
	}
	return int64(disk.Bavail) * int64(disk.Bsize)
}

// allocatedBytes is how much of the disk a file takes.
func allocatedBytes(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Blocks * 512 }

// swapDirs has two folders change their names, at once.
func swapDirs(one, other string) error {
	return unix.Renameat2(unix.AT_FDCWD, one, unix.AT_FDCWD, other, unix.RENAME_EXCHANGE)
}

// copyOwnerAndMode gives a folder the owner and mode of another.
func copyOwnerAndMode(of, to string) error {
	info, err := os.Stat(of)
	if err != nil {
		return err
	}
	s := info.Sys().(*syscall.Stat_t)
	if err := os.Chown(to, int(s.Uid), int(s.Gid)); err != nil && os.Geteuid() == 0 {
		return err
	}
	return os.Chmod(to, info.Mode())
}
