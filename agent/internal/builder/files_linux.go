// This file writes files into an image. All of it runs in a chroot.

package builder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/build/dockerfile"
)

// fileWriter creates files below the thread's root directory.
type fileWriter struct {
	ctx    context.Context
	tree   *buildcontext.Tree // of the same directory
	owner  *owner             // nil keeps the owners
	mode   dockerfile.Mode
	copied map[string]string // see applyCopy; may be nil
}

// makeDirs creates a directory and its missing parents, and returns its path without links.
func (w *fileWriter) makeDirs(name string) (string, error) {
	real, err := w.tree.RealPath(name)
	if err != nil {
		return "", err
	}
	if info, err := os.Lstat(real); err == nil && info.IsDir() {
		return real, nil
	}
	at := "/"
	for element := range strings.SplitSeq(real[1:], "/") {
		at = path.Join(at, element)
		err := os.Mkdir(at, w.mode.Parents())
		if errors.Is(err, fs.ErrExist) {
			if info, err := os.Lstat(at); err != nil || !info.IsDir() {
				return "", fmt.Errorf("create directory %q: %q is a file", name, at)
			}
			continue
		}
		if err == nil && w.owner != nil {
			err = os.Lchown(at, w.owner.uid, w.owner.gid)
		}
		if err != nil {
			return "", err
		}
	}
	return real, nil
}

// copy copies one match: the entries of a directory into dest, or a file to or into dest.
func (w *fileWriter) copy(match fileSet, dest string) error {
	top, files := match.files[0], match.files
	parent := path.Dir(dest) // dest itself if it ends in a slash
	if top.Mode.IsDir() {
		parent, files = dest, files[1:]
	}
	if _, err := w.makeDirs(parent); err != nil {
		return err
	}
	dest, err := w.tree.RealPath(dest)
	if err != nil {
		return err
	}
	if info, err := os.Lstat(dest); err == nil && info.IsDir() && !top.Mode.IsDir() {
		dest = path.Join(dest, top.Name)
	}
	if _, err := w.makeDirs(path.Dir(dest)); err != nil { // dest may have been a dangling link
		return err
	}
	for _, f := range files {
		f.Mode = w.mode.Apply(f.Mode)
		if err := w.copyFile(match, f, dest); err != nil {
			return err
		}
	}
	return setDirTimes(match.files, dest)
}

func (w *fileWriter) copyFile(from fileSet, f buildcontext.File, dest string) error {
	name := path.Join(dest, f.Path)
	switch existing, err := os.Lstat(name); {
	case err != nil:
	case existing.IsDir() && !f.Mode.IsDir():
		return fmt.Errorf("copy a file to %q: the image has a directory there", name)
	case !existing.IsDir() && f.Mode.IsDir():
		return fmt.Errorf("copy a directory to %q: the image has a file or symbolic link there", name)
	case !existing.IsDir():
		if err := os.Remove(name); err != nil {
			return err
		}
	}
	if delete(w.copied, name); !f.Mode.IsRegular() || f.HardLink != "" {
		return w.create(f, dest, nil)
	}
	if w.copied != nil && f.Size >= minMovedSize {
		w.copied[name] = f.Digest
	}
	content, err := from.open(f)
	if err != nil {
		return err
	}
	defer content.Close()
	return w.create(f, dest, content)
}

// create creates a file below dest, where only a directory may already exist.
func (w *fileWriter) create(f buildcontext.File, dest string, content io.Reader) (err error) {
	if w.ctx.Err() != nil {
		return context.Cause(w.ctx)
	}
	name := path.Join(dest, f.Path)
	switch kind := f.Mode.Type(); {
	case f.HardLink != "":
		return os.Link(path.Join(dest, f.HardLink), name)
	case kind == fs.ModeDir:
		if err = os.Mkdir(name, 0o700); errors.Is(err, fs.ErrExist) {
			err = nil
		}
	case kind == fs.ModeSymlink:
		err = os.Symlink(f.Link, name)
	case kind == fs.ModeNamedPipe:
		err = pathError(name, unix.Mkfifo(name, 0o600))
	case kind&fs.ModeCharDevice != 0:
		err = pathError(name, unix.Mknod(name, unix.S_IFCHR, int(f.Device)))
	case kind&fs.ModeDevice != 0:
		err = pathError(name, unix.Mknod(name, unix.S_IFBLK, int(f.Device)))
	case kind == 0:
		err = w.writeContent(name, content)
	default:
		err = fmt.Errorf("create %q: unsupported file type", name)
	}
	if err != nil {
		return err
	}
	return w.setAttributes(name, f)
}

func (w *fileWriter) writeContent(name string, content io.Reader) error {
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	for err == nil {
		if _, err = io.CopyN(file, content, 16<<20); err == nil {
			err = context.Cause(w.ctx)
		}
	}
	if err == io.EOF {
		err = nil
	}
	return errors.Join(err, file.Close())
}

// setAttributes sets the owner first, because that clears the setuid bit and capabilities.
func (w *fileWriter) setAttributes(name string, f buildcontext.File) error {
	if w.owner != nil {
		f.UID, f.GID = w.owner.uid, w.owner.gid
	}
	if err := os.Lchown(name, f.UID, f.GID); err != nil {
		return err
	}
	if f.Mode&fs.ModeSymlink == 0 {
		if err := os.Chmod(name, f.Mode); err != nil {
			return err
		}
	}
	for attribute, value := range f.Xattrs {
		if err := unix.Lsetxattr(name, attribute, value, 0); err != nil && f.Mode&(fs.ModeType&^fs.ModeDir) == 0 {
			return fmt.Errorf("set extended attribute %q of %q: %w", attribute, name, err)
		}
	}
	return setTime(name, f)
}

func setTime(name string, f buildcontext.File) error {
	at := unix.NsecToTimespec(min(max(f.ModTime, 0), 1<<33)*1e9 + int64(f.ModNanos))
	return pathError(name, unix.UtimesNanoAt(unix.AT_FDCWD, name, []unix.Timespec{at, at}, unix.AT_SYMLINK_NOFOLLOW))
}

// setDirTimes restores the times of directories, which creating their entries has changed.
func setDirTimes(files []buildcontext.File, dest string) error {
	for _, f := range slices.Backward(files) {
		if !f.Mode.IsDir() {
			continue
		}
		if err := setTime(path.Join(dest, f.Path), f); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTDIR) {
			return err
		}
	}
	return nil
}

func pathError(name string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: "write", Path: name, Err: err}
}
