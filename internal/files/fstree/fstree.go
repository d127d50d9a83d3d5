// Package fstree changes and removes directory trees that contain read-only directories, and writes
// the times and holes of extracted files.
//
// Tasks create such directories (a Go module cache is full of them). Root ignores their modes, but
// an agent that runs as an ordinary user must first grant itself access. The functions here try
// the plain operation first and change modes only after a permission error. Only directories are
// changed, never files, which may have hard links elsewhere, and never the target of a symlink.
//
// Root is denied too on an NFS export with root_squash; see [AsOwner].
package fstree

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// ownerAccess lets the owner list, enter and modify a directory.
const ownerAccess fs.FileMode = 0o700

// RemoveAll is like os.RemoveAll, but also removes directories that deny their owner access. The
// parent of path must be writable. After an error, the remaining directories may have wider modes.
func RemoveAll(path string) error {
	err := os.RemoveAll(path)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	path = filepath.Clean(path)
	parent, openErr := OpenRoot(filepath.Dir(path))
	if openErr != nil {
		return err
	}
	defer parent.Close()
	if isSquashed(err, parent.Name()) {
		return removeAsOwners(parent, filepath.Base(path))
	}
	unlockTree(parent, filepath.Base(path))
	return os.RemoveAll(path)
}

// RemoveAllIn is RemoveAll for a name inside root. The directories above name may be read-only
// too, and keep their modes.
func RemoveAllIn(root *os.Root, name string) error {
	return WithAccess(root, func() error {
		switch err := root.RemoveAll(name); {
		case isSquashed(err, root.Name()):
			return removeAsOwners(root, name)
		case !errors.Is(err, fs.ErrPermission):
			return err
		}
		unlockTree(root, name)
		return root.RemoveAll(name)
	}, filepath.Dir(name))
}

// unlockTree grants the owner access to name and every directory below it. It skips what it cannot
// change: the removal that follows reports the error.
func unlockTree(parent *os.Root, name string) {
	info, err := parent.Lstat(name)
	if err != nil || !info.IsDir() {
		return
	}
	if isLocked(info) {
		_ = parent.Chmod(name, info.Mode()|ownerAccess) // another user's directory may still be readable
	}
	root, err := parent.OpenRoot(name)
	if err != nil {
		return
	}
	defer root.Close()
	dir, err := root.Open(".")
	if err != nil {
		return
	}
	entries, _ := dir.ReadDir(-1)
	dir.Close()
	for _, entry := range entries {
		if entry.IsDir() {
			unlockTree(root, entry.Name())
		}
	}
}

// WithAccess calls op, which must be safe to repeat. If op returns a permission error, WithAccess
// grants the owner access to every directory along the given paths, calls op again, and restores
// the modes, even of a directory that op has renamed. A crash in between leaves the wider modes.
//
// Paths are relative to root. Each ends at its first element that is missing or is not a directory.
// Root itself may be read-only, but must be searchable. To move a directory to another parent, list
// the directory itself: the kernel requires write permission on it to update its ".." entry.
func WithAccess(root *os.Root, op func() error, paths ...string) error {
	err := op()
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	var unlocked []unlockedDir
	for _, path := range paths {
		unlocked = append(unlocked, unlockPath(root, path)...)
	}
	if len(unlocked) == 0 {
		return err
	}
	err = op()
	for _, dir := range slices.Backward(unlocked) {
		err = errors.Join(err, dir.file.Chmod(dir.mode), dir.file.Close())
	}
	return err
}

// unlockedDir is an open directory and the mode to restore on it.
type unlockedDir struct {
	file *os.File
	mode fs.FileMode
}

// unlockPath grants the owner access to the directories from root down to path, and returns those
// that it changed.
func unlockPath(root *os.Root, path string) (unlocked []unlockedDir) {
	name := "."
	for _, element := range append([]string{"."}, strings.Split(filepath.ToSlash(path), "/")...) {
		name = filepath.Join(name, element)
		info, err := root.Lstat(name)
		if err != nil || !info.IsDir() {
			break
		}
		if !isLocked(info) || root.Chmod(name, info.Mode()|ownerAccess) != nil {
			continue
		}
		file, err := root.Open(name)
		if err != nil {
			_ = root.Chmod(name, info.Mode()) // the caller's operation reports the failure
			break
		}
		unlocked = append(unlocked, unlockedDir{file, info.Mode()})
	}
	return unlocked
}

func isLocked(dir fs.FileInfo) bool { return dir.Mode()&ownerAccess != ownerAccess }
