// This file creates mount points within read-only mounts, without changing the host's files.

package container

import (
	"errors"
	"fmt"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

// makeMountPoint creates target if it is missing. If its closest existing directory is read-only,
// that directory is covered by a read-only tmpfs with the same entries, plus the new one.
func (r rootFS) makeMountPoint(target string, isDir bool) error {
	fd, err := r.ensurePath(target, isDir)
	if err == nil {
		return unix.Close(fd)
	}
	if !errors.Is(err, unix.EROFS) {
		return err
	}
	dir := path.Dir(path.Clean("/" + target))
	for fd, err = r.open(dir, unix.O_RDONLY|unix.O_DIRECTORY); err == unix.ENOENT; fd, err = r.open(dir, unix.O_RDONLY|unix.O_DIRECTORY) {
		dir = path.Dir(dir)
	}
	if err == nil {
		original := os.NewFile(uintptr(fd), dir)
		defer original.Close()
		err = r.coverWithTmpfs(original, dir)
	}
	if err != nil {
		return fmt.Errorf("create %s in the container: %w", target, err)
	}
	if fd, err = r.ensurePath(target, isDir); err != nil {
		return err
	}
	unix.Close(fd)
	return r.setMountAttr(dir, unix.MOUNT_ATTR_RDONLY, false)
}

// coverWithTmpfs mounts a writable tmpfs over dir, with the owner, mode and entries of the original.
func (r rootFS) coverWithTmpfs(original *os.File, dir string) error {
	fd := int(original.Fd())
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	names, err := original.Readdirnames(-1)
	if err != nil {
		return err
	}
	options := fmt.Sprintf("mode=%o,uid=%d,gid=%d", st.Mode&0o7777, st.Uid, st.Gid)
	if err := unix.Mount("tmpfs", fdPath(fd), "tmpfs", noSuidDevExec, options); err != nil {
		return err
	}
	cover, err := r.open(dir, unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer unix.Close(cover)
	for _, name := range names {
		if err := mirrorEntry(fd, cover, name); err != nil && err != unix.ENOENT { // it may have been removed since
			return fmt.Errorf("keep %s: %w", path.Join(dir, name), err)
		}
	}
	return nil
}

// mirrorEntry makes an entry of one directory appear in another. A bind mount keeps the flags of the
// original's mount, so the entry stays read-only.
func mirrorEntry(from, to int, name string) error {
	fd, err := unix.Openat(from, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	var link [unix.PathMax]byte
	if n, err := unix.Readlinkat(fd, "", link[:]); err == nil {
		return unix.Symlinkat(string(link[:n]), to, name)
	}
	if isDirectory(fd) {
		err = unix.Mkdirat(to, name, 0o755)
	} else {
		err = unix.Mknodat(to, name, unix.S_IFREG|0o644, 0)
	}
	if err != nil {
		return err
	}
	return unix.Mount(fdPath(fd), fdPath(to)+"/"+name, "", unix.MS_BIND|unix.MS_REC, "")
}
