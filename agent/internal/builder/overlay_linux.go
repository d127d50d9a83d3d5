// This file manages a build's work directory: its overlay mounts and its tmpfs.

package builder

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/userns"
	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/files/fstree"
)

// workDir holds a build's temporary files. The mounts are in the agent's mount namespace, where the
// supervisor finds them.
type workDir struct {
	path     string
	count    int // of the directories created so far
	dirs     []string
	overlays []*overlay
	hasTmpfs bool
	// allowDevices lets a step open device nodes in its overlay, such as dev/null in a chroot. The
	// agent has no device filter, so it must open only regular files there.
	allowDevices bool
}

const rootName, tmpfsName = "root", "tmpfs"

// newDir creates a directory that lasts until clear.
func (w *workDir) newDir(parent string) (string, error) {
	w.count++
	dir := filepath.Join(parent, strconv.Itoa(w.count))
	w.dirs = append(w.dirs, dir)
	return dir, os.Mkdir(dir, 0o700)
}

// newMemoryDir is newDir for files that must not reach the disk.
func (w *workDir) newMemoryDir() (string, error) {
	at := filepath.Join(w.path, tmpfsName)
	if !w.hasTmpfs {
		if err := os.Mkdir(at, 0o700); err != nil {
			return "", err
		}
		if err := unix.Mount("tmpfs", at, "tmpfs", unix.MS_NODEV|unix.MS_NOSUID, "mode=700,size=64m"); err != nil {
			return "", fmt.Errorf("mount a tmpfs for the build's secrets and output: %w", err)
		}
		w.hasTmpfs = true
	}
	return w.newDir(at)
}

// clear removes what the current step has created.
func (w *workDir) clear() (err error) {
	for _, o := range w.overlays {
		err = errors.Join(err, o.unmount())
	}
	if err != nil {
		return err
	}
	for _, dir := range w.dirs {
		err = errors.Join(err, fstree.RemoveAll(dir))
	}
	w.overlays, w.dirs = nil, nil
	return err
}

// removeWorkDir unmounts and removes a work directory, also that of a previous agent.
func removeWorkDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, entry := range entries {
		at := filepath.Join(dir, entry.Name(), rootName)
		if entry.Name() == tmpfsName {
			at = filepath.Dir(at)
		}
		err = errors.Join(err, unmount(at))
	}
	if err != nil {
		return err
	}
	return fstree.RemoveAll(dir)
}

// unmount detaches the mount at a path, if there is one.
func unmount(at string) error {
	switch err := unix.Unmount(at, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err {
	case nil, unix.EINVAL, unix.ENOENT, unix.ENOTDIR:
		return nil
	default:
		return fmt.Errorf("unmount %s: %w", at, err)
	}
}

// overlay is a writable view of some layers.
type overlay struct {
	dir   string
	upper string             // has the changes
	tree  *buildcontext.Tree // reads dir; nil once it is unmounted
}

// mount mounts an overlay that lasts until clear.
func (w *workDir) mount(layers []layer) (*overlay, error) {
	parent, err := w.newDir(w.path)
	if err != nil {
		return nil, err
	}
	o := &overlay{dir: filepath.Join(parent, rootName), upper: filepath.Join(parent, "upper")}
	work, empty := filepath.Join(parent, "work"), filepath.Join(parent, "empty")
	for _, dir := range []string{o.dir, o.upper, work, empty} {
		if err := errors.Join(os.Mkdir(dir, 0o755), os.Chmod(dir, 0o755)); err != nil {
			return nil, err
		}
	}
	dirs := []string{o.upper, work}
	for _, l := range slices.Backward(layers) {
		if !slices.Contains(dirs, l.dir) { // COPY --link can repeat a layer, which overlayfs refuses
			dirs = append(dirs, l.dir)
		}
	}
	if err := w.mountOverlay(o.dir, append(dirs, empty)); err != nil {
		return nil, err
	}
	if o.tree, err = buildcontext.OpenImage(o.dir); err != nil {
		return nil, errors.Join(err, unmount(o.dir))
	}
	w.overlays = append(w.overlays, o)
	return o, nil
}

// mountOverlay mounts the upper, work and lower directories, which are listed in that order.
func (w *workDir) mountOverlay(at string, dirs []string) error {
	paths := make([]string, len(dirs))
	for i, dir := range dirs { // by descriptor, as the options have a limited length
		file, err := os.Open(dir)
		if err != nil {
			return err
		}
		defer file.Close()
		paths[i] = "/proc/self/fd/" + strconv.Itoa(int(file.Fd()))
	}
	// The upper directory must hold complete files and directories, not references to lower ones.
	features := "index=off,metacopy=off,redirect_dir=off"
	if userns.RunningInUserNS() {
		features = "index=off,userxattr" // this implies the other two
	}
	options := fmt.Sprintf("upperdir=%s,workdir=%s,lowerdir=%s,%s", paths[0], paths[1], strings.Join(paths[2:], ":"), features)
	flags := uintptr(unix.MS_NODEV)
	if w.allowDevices {
		flags = 0
	}
	err := unix.Mount("overlay", at, "overlay", flags, options+",volatile") // the cache syncs later
	if err == unix.EINVAL {                                                 // Linux before 5.10
		err = unix.Mount("overlay", at, "overlay", flags, options)
	}
	if err != nil {
		return fmt.Errorf("mount the step's file system: %w: the kernel and the file system of the agent's data_dir must support overlayfs", err)
	}
	return nil
}

func (o *overlay) unmount() error {
	if o.tree == nil {
		return nil
	}
	o.tree.Close()
	o.tree = nil
	return unmount(o.dir)
}

// inChroot runs f on a thread whose root directory is dir, and whose umask is 0. Files that are
// already open remain usable. f must not pass paths to other goroutines.
func inChroot(dir string, f func() error) (err error) {
	container.OnLockedThread(func() {
		if err = unix.Unshare(unix.CLONE_FS); err == nil {
			err = unix.Chroot(dir)
		}
		if err == nil {
			err = unix.Chdir("/")
		}
		if err != nil {
			err = fmt.Errorf("enter the step's file system: %w", err)
			return
		}
		unix.Umask(0)
		err = f()
	})
	return err
}

func isEmptyDir(name string) bool {
	dir, err := os.Open(name)
	if err != nil {
		return false
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return err == io.EOF
}
