// This file resolves job file paths, and reads and writes files without following symlinks out of a
// directory.

package allocfs

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/atomicfile"
	"github.com/cluster/cluster/internal/files/fstree"
)

// ResolveTaskPath converts a path in a job file to a path relative to the allocation directory. A
// path that starts with one of the task's directories, as the task sees them, maps to that
// directory. Any other, with or without a leading slash, is relative to the task directory. It is
// an error to leave the allocation directory.
func ResolveTaskPath(task, jobPath string, taskDirs cluster.TaskDirs) (string, error) {
	for _, dir := range []struct{ seen, place string }{
		{taskDirs.Alloc, "alloc"}, {taskDirs.Local, task + "/local"}, {taskDirs.Secrets, task + "/secrets"},
	} {
		if remainder, ok := strings.CutPrefix(jobPath, dir.seen+"/"); ok && dir.seen != "" {
			return cleanInside(dir.place+"/"+remainder, jobPath)
		}
	}
	return cleanInside(task+"/"+jobPath, jobPath)
}

// ErrOutside means that a path leaves the allocation directory.
var ErrOutside = errors.New("outside the allocation directory")

func cleanInside(relPath, jobPath string) (string, error) {
	clean := path.Clean(relPath)
	if clean == "." || clean == ".." || strings.HasPrefix(clean, "../") || strings.Contains(jobPath, "\x00") {
		return "", fmt.Errorf("%.200q is %w: use a path in local/, secrets/ or ../alloc/", jobPath, ErrOutside)
	}
	return clean, nil
}

// Ownership is a file's mode and owner.
type Ownership struct {
	Mode     fs.FileMode
	UID, GID int // -1: unchanged
}

// apply sets the owner and then the mode, because a change of owner clears the setuid and setgid bits.
func (o Ownership) apply(file *os.File) error {
	if o.UID >= 0 || o.GID >= 0 {
		if err := file.Chown(o.UID, o.GID); err != nil {
			return err
		}
	}
	return file.Chmod(o.Mode)
}

// ReplaceIn atomically replaces a file in root. Symlinks cannot lead out of root.
func ReplaceIn(root *os.Root, relPath string, text []byte, owner Ownership) error {
	return fstree.WithAccess(root, func() error { return writeAndRename(root, relPath, text, owner) }, path.Dir(relPath))
}

// maxNameLength is the length of the longest file name, in bytes.
const maxNameLength = 255

func writeAndRename(root *os.Root, relPath string, text []byte, owner Ownership) error {
	if err := root.MkdirAll(path.Dir(relPath), 0o755); err != nil {
		return err
	}
	name := path.Base(relPath)
	if len(name) > maxNameLength-len("..new") {
		name = fmt.Sprintf("%x", sha256.Sum256([]byte(name)))
	}
	tmp := path.Join(path.Dir(relPath), "."+name+".new")
	if err := fstree.RemoveAllIn(root, tmp); err != nil {
		return err
	}
	file, err := atomicfile.CreateIn(root, relPath, tmp)
	if err != nil {
		return err
	}
	defer file.Discard()
	if _, err := file.Write(text); err != nil {
		return err
	}
	if err := owner.apply(file.File); err != nil {
		return err
	}
	return file.Commit(atomicfile.NoSync)
}

// OverwriteIn rewrites the regular file that info describes in place, so that its bind mounts show the
// new text. Readers can see a mix of both texts meanwhile. A full disk leaves the old text.
func OverwriteIn(root *os.Root, relPath string, info fs.FileInfo, text []byte, owner Ownership) error {
	if info.Mode()&0o200 == 0 && os.Geteuid() != 0 {
		if err := root.Chmod(relPath, info.Mode()|0o200); err != nil {
			return err
		}
	}
	file, err := root.OpenFile(relPath, os.O_WRONLY|NonBlocking, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	now, err := file.Stat()
	if err != nil {
		return err
	}
	if !os.SameFile(info, now) {
		return fmt.Errorf("%s was replaced while it was being written", relPath)
	}
	shared := min(now.Size(), int64(len(text)))
	if _, err := file.WriteAt(text[shared:], shared); err != nil { // first what needs more space
		return errors.Join(err, file.Truncate(now.Size()))
	}
	if _, err := file.WriteAt(text[:shared], 0); err != nil {
		return err
	}
	return errors.Join(file.Truncate(int64(len(text))), owner.apply(file), file.Close())
}

// ReadIn reads a regular file in root, of at most limit bytes.
func ReadIn(root *os.Root, relPath string, limit int64) ([]byte, error) {
	file, err := root.OpenFile(relPath, os.O_RDONLY|NonBlocking, 0)
	if err != nil {
		return nil, err
	}
	return ReadAndClose(file, relPath, limit)
}

// ErrTooLarge means that a file exceeds the read limit.
var ErrTooLarge = errors.New("is larger")

// ReadAndClose reads a regular file of at most limit bytes, and closes it.
func ReadAndClose(file *os.File, relPath string, limit int64) ([]byte, error) {
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", relPath)
	}
	text, err := io.ReadAll(io.LimitReader(file, limit+1))
	if err == nil && int64(len(text)) > limit {
		err = fmt.Errorf("%s %w than %d MB", relPath, ErrTooLarge, limit>>20)
	}
	return text, err
}

// listIn lists a directory in the root. Unlike an fs.FS, it accepts paths that are not UTF-8.
func listIn(root *os.Root, dir string) ([]string, error) {
	file, err := root.OpenFile(dir, os.O_RDONLY|NonBlocking, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return file.Readdirnames(-1)
}

// clearDir removes the entries of a directory in the root, except those for which keep returns true.
// The directory keeps its mode. It is not an error if it is missing or is not a directory.
func clearDir(root *os.Root, dir string, keep func(name string) bool) error {
	return fstree.WithAccess(root, func() error {
		info, err := root.Lstat(dir)
		if errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
			return nil
		}
		names, err := listIn(root, dir)
		for _, name := range names {
			if !keep(name) {
				err = errors.Join(err, fstree.RemoveAllIn(root, path.Join(dir, name)))
			}
		}
		return err
	}, dir)
}

// Merge moves a file or directory within root. Directories that exist on both sides are merged
// recursively; in any other conflict the destination wins. Read-only directories keep their modes.
func Merge(root *os.Root, from, to string) error {
	return fstree.WithAccess(root, func() error {
		source, err := root.Lstat(from)
		if err != nil {
			return err
		}
		target, err := root.Lstat(to)
		if errors.Is(err, fs.ErrNotExist) {
			return root.Rename(from, to)
		}
		if err != nil || !source.IsDir() || !target.IsDir() {
			return err
		}
		if fstree.WithAccess(root, func() error { return root.Remove(to) }, filepath.Dir(to)) == nil { // it was empty
			return root.Rename(from, to)
		}
		names, err := listIn(root, from)
		for _, name := range names {
			err = errors.Join(err, Merge(root, filepath.Join(from, name), filepath.Join(to, name)))
		}
		return err
	}, from, to)
}

// HasDir reports whether root has the directory. It follows no symlink, which could lead elsewhere.
func HasDir(root *os.Root, name string) (bool, error) {
	if parent := filepath.Dir(name); parent != name {
		if found, err := HasDir(root, parent); !found {
			return false, err
		}
	}
	info, err := root.Lstat(name)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil && info.IsDir(), err
}
