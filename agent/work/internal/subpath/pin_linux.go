package subpath

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/files/fstree"
)

// mountPointName is the only entry of a pin's directory.
const mountPointName = "mount"

// Pin mounts subpath of the directory volume below the directory pins, which it creates, and returns
// the mount point. Symlinks are followed only while they stay in the volume.
func Pin(pins, volume, subpath string) (source string, err error) {
	var target *os.File
	err = fstree.AsOwner(filepath.Join(volume, subpath), func() (err error) {
		target, err = openBeneath(volume, subpath)
		return err
	})
	if err != nil {
		return "", err
	}
	defer target.Close()
	info, err := target.Stat()
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(pins, 0o700); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(pins, "")
	if err != nil {
		return "", err
	}
	if source = filepath.Join(dir, mountPointName); info.IsDir() {
		err = os.Mkdir(source, 0o700)
	} else {
		err = os.WriteFile(source, nil, 0o600)
	}
	if err == nil {
		err = unix.Mount(fmt.Sprintf("/proc/self/fd/%d", target.Fd()), source, "", unix.MS_BIND|unix.MS_REC, "")
	}
	if err == unix.EPERM || err == unix.EACCES {
		err = errors.New("the agent may not mount file systems: run it as root, or mount the whole volume")
	}
	if err != nil {
		return "", errors.Join(err, Unpin(source))
	}
	return source, nil
}

func openBeneath(volume, subpath string) (*os.File, error) {
	dir, err := os.OpenFile(volume, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS}
	const maxTries = 100
	for try := 1; ; try++ {
		fd, err := unix.Openat2(int(dir.Fd()), subpath, how)
		switch {
		case err == nil:
			return os.NewFile(uintptr(fd), subpath), nil
		case err == unix.EXDEV:
			return nil, errors.New("a symlink in it leaves the volume: replace the link, or use another subpath")
		case err == unix.ENOSYS:
			return nil, errors.New("it requires Linux 5.6 or newer")
		case err != unix.EAGAIN && err != unix.EINTR || try == maxTries: // EAGAIN reports a concurrent rename
			return nil, err
		}
	}
}

// Unpin removes a mount point that Pin returned. Mounts that were made from it stay.
func Unpin(source string) error {
	// A driver that is still starting the task must fail, instead of mounting the empty mount point.
	dir := filepath.Dir(source) + ".gone"
	if err := os.Rename(filepath.Dir(source), dir); err != nil {
		return err
	}
	source = filepath.Join(dir, mountPointName)
	// Otherwise the unmount would propagate to the original submounts. It fails if nothing is mounted.
	if unix.Mount("", source, "", unix.MS_PRIVATE|unix.MS_REC, "") == nil {
		if err := unix.Unmount(source, unix.MNT_DETACH); err != nil {
			return fmt.Errorf("unmount %s: %w", source, err)
		}
	}
	if err := os.Remove(source); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Remove(dir)
}

// UnpinAll removes the pins that an earlier agent left in the directory.
func UnpinAll(pins string) error {
	entries, err := os.ReadDir(pins)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, entry := range entries {
		err = errors.Join(err, Unpin(filepath.Join(pins, entry.Name(), mountPointName)))
	}
	return err
}
