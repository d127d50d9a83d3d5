// This file populates a new volume with the image's files.

package container

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/treecopy"
)

// The copy is made in partialCopyDir, which is renamed to completeCopyDir before its entries move up
// into the volume. After a crash, the first is discarded and the second is finished. They are inside
// the volume, whose directory cannot be replaced: other containers may have it mounted.
const partialCopyDir, completeCopyDir = ".cluster-copy-partial", ".cluster-copy-complete"

// populateLocks serialize the starts that use a volume, by its inode number. One process starts all
// containers of a node. A file lock would not do, because applications lock their data directory.
var populateLocks [64]sync.Mutex

// populateVolume is Populate from the container directory from.
func (r rootFS) populateVolume(dir, from string) (stillEmpty bool, err error) {
	return Populate(dir, func(staging string) (bool, error) {
		source, err := r.open(from, unix.O_PATH|unix.O_DIRECTORY)
		if err != nil {
			return false, nil // missing, or not a directory
		}
		defer unix.Close(source)
		copyTree := treecopy.CopyTree
		if empty, _ := isEmptyDir(fdPath(source)); empty { // it is copied at every start, so do not wait for the disk
			copyTree = treecopy.CopyTreeUnsynced
		}
		// It skips only device nodes that this process may not create, which no layer here has either.
		_, err = copyTree(context.Background(), fdPath(source), staging)
		return true, err
	})
}

// Populate fills the host directory dir if it is empty, and ignores any other file. stage copies the
// image's directory, with its owner and mode, into an empty directory and syncs it, or returns false
// if the image has none. Only in that case is stillEmpty true. Concurrent calls in this process wait
// for each other, and the next call completes or repeats an interrupted one.
func Populate(dir string, stage func(staging string) (found bool, err error)) (stillEmpty bool, err error) {
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return false, err
	}
	to, err := os.OpenRoot(dir)
	if err != nil {
		return false, err
	}
	defer to.Close()
	lock := &populateLocks[st.Ino%uint64(len(populateLocks))]
	lock.Lock()
	defer lock.Unlock()

	if info, err := to.Lstat(completeCopyDir); err == nil && info.IsDir() {
		return false, publishCopy(to)
	}
	if _, err := to.Lstat(partialCopyDir); err == nil {
		if err := to.RemoveAll(partialCopyDir); err != nil {
			return false, err
		}
	}
	if empty, err := isEmptyDir(dir); err != nil || !empty {
		return false, err
	}
	if found, err := stageCopy(to, stage); err != nil || !found {
		return err == nil, errors.Join(err, to.RemoveAll(partialCopyDir))
	}
	return false, publishCopy(to)
}

func isEmptyDir(name string) (bool, error) {
	dir, err := os.Open(name)
	if err != nil {
		return false, err
	}
	defer dir.Close()
	if _, err = dir.Readdirnames(1); err == io.EOF {
		return true, nil
	}
	return false, err
}

// openSubdir opens a directory in a volume, where a running container may have put any kind of file.
func openSubdir(in *os.Root, name string) (*os.File, error) {
	return in.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
}

// stageCopy has stage fill completeCopyDir, which exists only once all data is on disk.
func stageCopy(to *os.Root, stage func(staging string) (bool, error)) (found bool, err error) {
	if err := to.Mkdir(partialCopyDir, 0o700); err != nil {
		return false, err
	}
	staged, err := openSubdir(to, partialCopyDir)
	if err != nil {
		return false, err
	}
	defer staged.Close()
	if found, err := stage(fdPath(int(staged.Fd()))); err != nil || !found {
		return false, err
	}
	return true, to.Rename(partialCopyDir, completeCopyDir)
}

// publishCopy moves the entries of completeCopyDir into the volume. It replaces no file.
func publishCopy(to *os.Root) error {
	top, err := openSubdir(to, ".")
	if err != nil {
		return err
	}
	defer top.Close()
	staged, err := openSubdir(to, completeCopyDir)
	if err != nil {
		return err
	}
	defer staged.Close()
	info, err := staged.Stat()
	if err != nil {
		return err
	}
	if err := copyDirMetadata(fdPath(int(staged.Fd())), fdPath(int(top.Fd()))); err != nil {
		return err
	}
	names, err := staged.Readdirnames(-1)
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, err := to.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := unix.Renameat(int(staged.Fd()), name, int(top.Fd()), name); err != nil {
			return fmt.Errorf("move %s into place: %w", name, err)
		}
	}
	if err := to.RemoveAll(completeCopyDir); err != nil {
		return err
	}
	return to.Chtimes(".", info.ModTime(), info.ModTime())
}

// copyDirMetadata gives the directory to the owner, mode, ACLs and time of from.
func copyDirMetadata(from, to string) error {
	var st unix.Stat_t
	if err := unix.Stat(from, &st); err != nil {
		return err
	}
	if err := errors.Join(os.Chown(to, int(st.Uid), int(st.Gid)), unix.Chmod(to, st.Mode&0o7777)); err != nil {
		return err
	}
	names, value := make([]byte, 64<<10), make([]byte, 64<<10) // the kernel's maximum
	length, err := unix.Listxattr(from, names)
	if err != nil && err != unix.ENOTSUP {
		return err
	}
	for name := range strings.SplitSeq(string(names[:max(length, 0)]), "\x00") {
		if name == "" || name == "security.selinux" {
			continue
		}
		n, err := unix.Getxattr(from, name, value)
		if err == nil {
			err = unix.Setxattr(to, name, value[:n], 0)
		}
		if err != nil {
			return fmt.Errorf("copy attribute %s: %w", name, err)
		}
	}
	return unix.UtimesNano(to, []unix.Timespec{st.Atim, st.Mtim})
}
