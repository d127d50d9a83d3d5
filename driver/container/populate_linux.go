// This file populates a new volume with the image's files.

package container

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/files/fstree"
	"github.com/cluster/cluster/internal/files/treecopy"
)

// A copy is made in a directory whose name starts with partialCopyDir. That is renamed to
// completeCopyDir before its entries move up into the volume. After a crash, the first is discarded
// and the second is finished. They are inside the volume, whose directory cannot be replaced: other
// containers may have it mounted. Nodes that populate a shared volume at the same time each make a
// partial copy, and the first rename wins.
const partialCopyDir, completeCopyDir = ".cluster-copy-partial", ".cluster-copy-complete"

// populateAttempts limits how often Populate starts over because another node changed the volume.
const populateAttempts = 3

// populating maps each directory that is being populated to a channel that is closed afterwards. One
// process starts all containers of a node. A file lock would not do, because applications lock their
// data directory.
var populating sync.Map

// lockDir waits only for calls for the same directory, so an unreachable share blocks no other volume.
func lockDir(st *unix.Stat_t) (unlock func()) {
	key, done := [2]uint64{uint64(st.Dev), st.Ino}, make(chan struct{})
	for {
		other, busy := populating.LoadOrStore(key, done)
		if !busy {
			return func() { populating.Delete(key); close(done) }
		}
		<-other.(chan struct{})
	}
}

// populateVolume is Populate from the container directory from.
func (r rootFS) populateVolume(dir, from string) (stillEmpty bool, err error) {
	return Populate(dir, func(staging string) (bool, error) {
		source, err := r.open(from, unix.O_PATH|unix.O_DIRECTORY)
		if err != nil {
			return false, nil // missing, or not a directory
		}
		defer unix.Close(source)
		copyTree := treecopy.CopyTree
		if _, hasContent, err := scanDir(fdPath(source)); err == nil && !hasContent { // it is copied at every start, so do not wait for the disk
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
	defer lockDir(&st)()

	for range populateAttempts {
		if stillEmpty, err = populateOnce(to, stage); !isConflict(err) {
			break
		}
	}
	return stillEmpty, errors.Join(err, unlessUnwritable(discardPartialCopies(to), dir))
}

func populateOnce(to *os.Root, stage func(staging string) (found bool, err error)) (stillEmpty bool, err error) {
	// List first: content that has no completeCopyDir beside it afterwards is whole.
	_, hasContent, err := scanDir(to.Name())
	if err != nil {
		return false, err
	}
	if info, err := fstree.Lstat(to, completeCopyDir); err == nil && info.IsDir() {
		return false, publishCopy(to)
	}
	if hasContent {
		return false, nil
	}
	partial := newPartialName()
	if err := treecopy.NewDestination(to).MakeStaging(partial); err != nil {
		return false, unlessUnwritable(err, to.Name())
	}
	if found, err := stageCopy(to, partial, stage); err != nil || !found {
		return err == nil, err
	}
	return false, publishCopy(to)
}

func newPartialName() string { return partialCopyDir + "-" + rand.Text() }

// isConflict reports whether another node that works in the same directory can have caused err.
// fs.ErrExist includes ENOTEMPTY.
func isConflict(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrExist) || errors.Is(err, unix.ESTALE) || errors.Is(err, unix.EBUSY)
}

// discardPartialCopies renames each copy before it removes it. A node that is still writing the copy
// therefore cannot publish a part of it: that node starts over, and then removes what is left.
func discardPartialCopies(to *os.Root) error {
	partials, _, err := scanDir(to.Name())
	if err != nil {
		return err
	}
	for _, name := range partials {
		discarded := newPartialName()
		err := fstree.Rename(to, name, discarded)
		if err == nil {
			err = fstree.RemoveAllIn(to, discarded)
		}
		if err != nil && !isConflict(err) {
			return err
		}
	}
	return nil
}

func unlessUnwritable(err error, dir string) error {
	if errors.Is(err, unix.EROFS) || errors.Is(err, fs.ErrPermission) && fstree.ProtocolOf(dir) != fstree.NoProtocol {
		return nil
	}
	return err
}

// scanDir returns the partial copies in a directory, and whether it holds anything else. It reads only
// the first entries of a large directory that does.
func scanDir(name string) (partials []string, hasContent bool, err error) {
	dir, err := fstree.Open(name)
	if err != nil {
		return nil, false, err
	}
	defer dir.Close()
	for !hasContent {
		names, err := dir.Readdirnames(256)
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, false, err
		}
		for _, name := range names {
			if strings.HasPrefix(name, partialCopyDir) {
				partials = append(partials, name)
			} else if !strings.HasPrefix(name, treecopy.ProbePrefix) {
				hasContent = true
			}
		}
	}
	return partials, hasContent, nil
}

// openSubdir opens a directory in a volume, where a running container may have put any kind of file.
func openSubdir(in *os.Root, name string) (dir *os.File, err error) {
	err = fstree.AsOwnerIn(in, name, func() error { dir, err = in.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0); return err })
	return dir, err
}

// stageCopy has stage fill the directory partial, and renames it to completeCopyDir, which therefore
// exists only once all data is on disk.
func stageCopy(to *os.Root, partial string, stage func(staging string) (bool, error)) (found bool, err error) {
	staged, err := openSubdir(to, partial)
	if err != nil {
		return false, err
	}
	defer staged.Close()
	if found, err := stage(fdPath(int(staged.Fd()))); err != nil || !found {
		return false, err
	}
	switch _, hasContent, err := scanDir(to.Name()); {
	case err != nil:
		return false, err
	case hasContent:
		return false, fmt.Errorf("the volume was written to during the copy: %w", fs.ErrExist)
	}
	return true, fstree.Rename(to, partial, completeCopyDir)
}

// publishCopy moves the entries of completeCopyDir into the volume. It replaces no file, and several
// nodes can run it at the same time.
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
		if err := fstree.Rename(to, completeCopyDir+"/"+name, name); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("move %s into place: %w", name, err)
		}
	}
	if err := fstree.RemoveAllIn(to, completeCopyDir); err != nil {
		return err
	}
	return unlessUnwritable(fstree.AsOwnerIn(to, ".", func() error { return to.Chtimes(".", info.ModTime(), info.ModTime()) }), to.Name())
}
