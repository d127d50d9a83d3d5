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

	"github.com/cluster/cluster/internal/fstree"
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
// for each other, and the next call completes or repeats an interrupted one. A directory that is
// read-only, or that a file server does not let this process write to, is left as it is.
func Populate(dir string, stage func(staging string) (found bool, err error)) (stillEmpty bool, err error) {
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return false, err
	}
	to, err := fstree.OpenRoot(dir)
	if err != nil {
		return false, unlessUnwritable(err, dir)
	}
	defer to.Close()
	lock := &populateLocks[st.Ino%uint64(len(populateLocks))]
	lock.Lock()
	defer lock.Unlock()

	if info, err := fstree.Lstat(to, completeCopyDir); err == nil && info.IsDir() {
		return false, publishCopy(to)
	}
	if _, err := fstree.Lstat(to, partialCopyDir); err == nil {
		if err := fstree.RemoveAllIn(to, partialCopyDir); err != nil {
			return false, err
		}
	}
	if empty, err := isEmptyDir(dir); err != nil || !empty {
		return false, err
	}
	if err := treecopy.NewDestination(to).MakeStaging(partialCopyDir); err != nil {
		return false, unlessUnwritable(err, dir)
	}
	if found, err := stageCopy(to, stage); err != nil || !found {
		return err == nil, errors.Join(err, fstree.RemoveAllIn(to, partialCopyDir))
	}
	return false, publishCopy(to)
}

func unlessUnwritable(err error, dir string) error {
	if errors.Is(err, unix.EROFS) || errors.Is(err, fs.ErrPermission) && fstree.ProtocolOf(dir) != fstree.NoProtocol {
		return nil
	}
	return err
}

func isEmptyDir(name string) (bool, error) {
	dir, err := fstree.Open(name)
	if err != nil {
		return false, err
	}
	defer dir.Close()
	for {
		names, err := dir.Readdirnames(1)
		if err == io.EOF {
			return true, nil
		}
		if err != nil || !strings.HasPrefix(names[0], treecopy.ProbePrefix) {
			return false, err
		}
	}
}

// openSubdir opens a directory in a volume, where a running container may have put any kind of file.
func openSubdir(in *os.Root, name string) (dir *os.File, err error) {
	err = fstree.AsOwnerIn(in, name, func() error { dir, err = in.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0); return err })
	return dir, err
}

// stageCopy has stage fill partialCopyDir, and renames it to completeCopyDir, which therefore
// exists only once all data is on disk.
func stageCopy(to *os.Root, stage func(staging string) (bool, error)) (found bool, err error) {
	staged, err := openSubdir(to, partialCopyDir)
	if err != nil {
		return false, err
	}
	defer staged.Close()
	if found, err := stage(fdPath(int(staged.Fd()))); err != nil || !found {
		return false, err
	}
	return true, fstree.Rename(to, partialCopyDir, completeCopyDir)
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
	if err := treecopy.CopyDirMetadata(fdPath(int(staged.Fd())), fdPath(int(top.Fd()))); err != nil {
		return err
	}
	names, err := staged.Readdirnames(-1)
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, err := fstree.Lstat(to, name); !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := fstree.Rename(to, completeCopyDir+"/"+name, name); err != nil {
			return fmt.Errorf("move %s into place: %w", name, err)
		}
	}
	if err := fstree.RemoveAllIn(to, completeCopyDir); err != nil {
		return err
	}
	return unlessUnwritable(fstree.AsOwnerIn(to, ".", func() error { return to.Chtimes(".", info.ModTime(), info.ModTime()) }), to.Name())
}
