package fsgroup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strconv"

	"golang.org/x/sys/unix"
)

// The permissions that files and directories get, in addition to those that they have.
const (
	fileBits = 0o660
	dirBits  = 0o770 | unix.S_ISGID
)

// Apply makes gid the group of everything in dir, adds read and write access for the owner and the
// group, and sets the setgid bit of directories. It follows no symbolic link, and skips mounts and
// device nodes. With onRootMismatch, it does nothing if dir itself needs no change. dir is changed
// last, so an interrupted call is repeated.
func Apply(ctx context.Context, dir string, gid int, onRootMismatch bool) error {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &os.PathError{Op: "open", Path: dir, Err: err}
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if onRootMismatch && unix.Fstat(fd, &st) == nil && int(st.Gid) == gid && st.Mode&dirBits == dirBits {
		return nil
	}
	return applyTo(ctx, fd, ".", gid)
}

// applyTo changes the file of an O_PATH descriptor, after everything in it. name is for errors.
func applyTo(ctx context.Context, fd int, name string, gid int) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return &os.PathError{Op: "stat", Path: name, Err: err}
	}
	kind, mode := st.Mode&unix.S_IFMT, st.Mode&0o7777
	wanted := mode | fileBits
	switch kind {
	case unix.S_IFBLK, unix.S_IFCHR:
		return nil
	case unix.S_IFDIR:
		if err := applyBelow(ctx, fd, name, gid); err != nil {
			return err
		}
		wanted = mode | dirBits
	}
	regroup := int(st.Gid) != gid
	if regroup {
		if err := unix.Fchownat(fd, "", -1, gid, unix.AT_EMPTY_PATH|unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return &os.PathError{Op: "chown", Path: name, Err: err}
		}
	}
	if kind == unix.S_IFLNK || wanted == mode && !regroup { // chown clears the setuid and setgid bits
		return nil
	}
	if err := unix.Chmod("/proc/self/fd/"+strconv.Itoa(fd), wanted); err != nil { // fchmod refuses O_PATH
		return &os.PathError{Op: "chmod", Path: name, Err: err}
	}
	return nil
}

// applyBelow changes the entries of a directory.
func applyBelow(ctx context.Context, fd int, name string, gid int) error {
	readable, err := unix.Openat(fd, ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return &os.PathError{Op: "open", Path: name, Err: err}
	}
	dir := os.NewFile(uintptr(readable), name)
	defer dir.Close()
	const batch = 1024
	for {
		entries, err := dir.Readdirnames(batch)
		if err == io.EOF || errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, entry := range entries {
			if err := applyToEntry(ctx, fd, path.Join(name, entry), gid); err != nil {
				return err
			}
		}
	}
}

// applyToEntry changes the entry of the directory that the last element of name refers to.
func applyToEntry(ctx context.Context, dir int, name string, gid int) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV}
	fd, err := unix.Openat2(dir, path.Base(name), how)
	switch err {
	case nil:
		defer unix.Close(fd)
		return applyTo(ctx, fd, name, gid)
	case unix.ENOENT, unix.EXDEV: // it was removed meanwhile, or is a mount point
		return nil
	case unix.ENOSYS:
		return fmt.Errorf("%w: Linux 5.6 or newer is required", err)
	}
	return &os.PathError{Op: "open", Path: name, Err: err}
}
