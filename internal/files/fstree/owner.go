// This file reaches the files of a server that squashes root. Such an NFS server treats root as an
// unprivileged user, but accepts any other user ID that the client sends.

package fstree

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// Owner is a user and a group, by their IDs.
type Owner struct{ UID, GID int }

// Protocol is how a file server is reached.
type Protocol string

// The protocols. NoProtocol stands for all other file systems.
const (
	NoProtocol Protocol = ""
	NFS        Protocol = "NFS"
	SMB        Protocol = "SMB"
)

// AsOwner calls op, which accesses path and must be safe to repeat. If a file server denies that to
// root, AsOwner calls op again as the owner of path, and then as those of the directories above it.
func AsOwner(path string, op func() error) error {
	err := op()
	if !errors.Is(err, fs.ErrPermission) || os.Geteuid() != 0 {
		return err
	}
	owners := remoteOwners(filepath.Clean(path))
	if len(owners) == 0 {
		return err
	}
	if err = tryOwners(owners, op); errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: the file server denies it to root and to the file's owner: "+
			"correct the file's mode, or export the share with no_root_squash", err)
	}
	return err
}

// AsOwnerIn is AsOwner for a name inside root.
func AsOwnerIn(root *os.Root, name string, op func() error) error {
	return AsOwner(filepath.Join(root.Name(), name), op)
}

// tryOwners calls op as each owner, from the last, until it is permitted.
func tryOwners(owners []Owner, op func() error) (err error) {
	for _, owner := range slices.Backward(owners) {
		if err = owner.Do(op); !errors.Is(err, fs.ErrPermission) {
			break
		}
	}
	return err
}

// remoteOwners returns the distinct owners of the parts of path that are on NFS, the innermost last.
func remoteOwners(path string) (owners []Owner) {
	if parent := filepath.Dir(path); parent != path {
		owners = remoteOwners(parent)
	}
	var info fs.FileInfo
	stat := func() (err error) {
		if info, err = os.Stat(path); err == nil && len(owners) == 0 && ProtocolOf(path) != NFS {
			return errors.ErrUnsupported
		}
		return err
	}
	err := stat()
	if errors.Is(err, fs.ErrPermission) && len(owners) > 0 {
		err = tryOwners(owners, stat)
	}
	if err != nil {
		return owners
	}
	own := OwnerOf(info)
	return append(slices.DeleteFunc(owners, func(o Owner) bool { return o == own }), own)
}

// OpenRoot is os.OpenRoot with AsOwner.
func OpenRoot(dir string) (root *os.Root, err error) {
	err = AsOwner(dir, func() error { root, err = os.OpenRoot(dir); return err })
	return root, err
}

// Open is os.Open with AsOwner.
func Open(path string) (file *os.File, err error) {
	err = AsOwner(path, func() error { file, err = os.Open(path); return err })
	return file, err
}

// Lstat is root.Lstat with AsOwner.
func Lstat(root *os.Root, name string) (info fs.FileInfo, err error) {
	err = AsOwnerIn(root, name, func() error { info, err = root.Lstat(name); return err })
	return info, err
}

// ReadDir is os.ReadDir with AsOwner.
func ReadDir(dir string) (entries []fs.DirEntry, err error) {
	err = AsOwner(dir, func() error { entries, err = os.ReadDir(dir); return err })
	return entries, err
}

// Rename is root.Rename with WithAccess and AsOwner.
func Rename(root *os.Root, from, to string) error {
	return AsOwnerIn(root, from, func() error {
		return WithAccess(root, func() error { return root.Rename(from, to) }, from)
	})
}

// removeAsOwners removes a tree whose directories have different owners.
func removeAsOwners(parent *os.Root, name string) error {
	remove := func() error {
		return AsOwnerIn(parent, name, func() error { return parent.Remove(name) })
	}
	info, err := Lstat(parent, name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !info.IsDir():
		return remove()
	case isLocked(info):
		_ = OwnerOf(info).Do(func() error { return parent.Chmod(name, info.Mode()|ownerAccess) }) // the next step reports it
	}
	var dir *os.Root
	var names []string
	err = AsOwnerIn(parent, name, func() (err error) {
		if dir, err = parent.OpenRoot(name); err != nil {
			return err
		}
		if names, err = readNames(dir); err != nil {
			dir.Close()
		}
		return err
	})
	if err != nil {
		return err
	}
	defer dir.Close()
	for _, entry := range names {
		if err := removeAsOwners(dir, entry); err != nil {
			return err
		}
	}
	return remove()
}

func readNames(root *os.Root) ([]string, error) {
	dir, err := root.Open(".")
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.Readdirnames(-1)
}

// isSquashed reports whether err can be from a server that squashes root.
func isSquashed(err error, dir string) bool {
	return errors.Is(err, fs.ErrPermission) && os.Geteuid() == 0 && len(remoteOwners(filepath.Clean(dir))) > 0
}
