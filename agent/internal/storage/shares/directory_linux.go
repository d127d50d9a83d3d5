// This file checks, creates and removes the directories of volumes. It runs in the helper process.

package shares

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/fstree"
)

// The entries of a directory that the cluster has created; see cluster.Sharing.
const (
	markerFile = "volume-id"
	dataDir    = "data"
)

// dataPath returns the directory that tasks mount.
func dataPath(share *cluster.Share, mountPoint, directory string) string {
	if share.Type == cluster.SharePath {
		mountPoint = share.Path
	}
	if directory == "" {
		return mountPoint
	}
	return filepath.Join(mountPoint, directory, dataDir)
}

// openShare is the top directory of a share.
type openShare struct {
	*os.File          // with O_PATH, which needs no permission on the share
	filesystem string // only of a path on the hosts
}

// path returns a name in the share that also works after the share was detached.
func (s openShare) path(names ...string) string {
	return fmt.Sprintf("/proc/self/fd/%d/", s.Fd()) + filepath.Join(names...)
}

// open mounts the share if necessary, and waits for a response from its server.
func (r *request) open(ctx context.Context) (s openShare, err error) {
	if r.Share.Type != cluster.SharePath {
		if err := r.mount(ctx); err != nil {
			return s, err
		}
	}
	s.File, err = os.OpenFile(dataPath(r.Share, r.MountPoint, ""), unix.O_PATH|unix.O_DIRECTORY, 0)
	if r.Temporary && r.Share.Type != cluster.SharePath { // the mount ends when s is closed
		err = errors.Join(err, r.unmount())
	}
	if errors.Is(err, fs.ErrNotExist) {
		return s, errors.New("the directory does not exist on this node: check the path, or mount its file system")
	}
	if err == nil && r.Share.Type == cluster.SharePath {
		s.filesystem, err = r.checkHostMount(s.File)
	}
	if err == nil {
		// No client caches the result of statfs.
		err = fstree.RetryInterrupted(func() error { return unix.Fstatfs(int(s.Fd()), new(unix.Statfs_t)) })
	}
	if err != nil {
		s.Close()
	}
	return s, err
}

// checkHostMount returns the type of the file system that the host has mounted for a path.
func (r *request) checkHostMount(dir *os.File) (string, error) {
	m, err := mountOf(dir)
	switch {
	case err != nil:
		return "", err
	case m.point == "/" && (r.Action != actionCreate || r.Directory != ""):
		return "", errors.New("nothing is mounted there on this node: mount its file system")
	case m.point == "/": // it is being registered
		return "", errors.New("nothing is mounted there on this node: mount its file system, " +
			"or register a directory of one node with -node and -path")
	case r.Directory == "" && r.Identity.Filesystem != "" && filesystemOf(m) != r.Identity.Filesystem:
		return "", fmt.Errorf("it is on %s instead of %s on this node: mount its file system", filesystemOf(m), r.Identity.Filesystem)
	}
	return filesystemOf(m), nil
}

// check returns an error unless the share has the volume's data.
func (r *request) check(s openShare) error {
	if r.Directory != "" {
		if err := r.checkMarker(s); err != nil {
			return err
		}
		_, err := os.Stat(s.path(r.Directory, dataDir))
		return err
	}
	// A marker would disturb applications that expect an empty directory.
	if now, err := identify(s, ""); err != nil || now.Inode == r.Identity.Inode || !isEmpty(s.path()) {
		return err
	}
	return errors.New("it is empty, and is not the directory that was registered: mount its disk on the server, " +
		"or register the volume again if that is intended")
}

func (r *request) checkMarker(s openShare) error {
	marker, err := os.Open(s.path(r.Directory, markerFile))
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s/%s is missing: mount its disk on the server, or put the directory back", r.Directory, markerFile)
	}
	if err != nil {
		return err
	}
	defer marker.Close()
	text, err := io.ReadAll(io.LimitReader(marker, 100))
	if err == nil && strings.TrimSpace(string(text)) != r.VolumeID.String() {
		return fmt.Errorf("%s/%s names another volume", r.Directory, markerFile)
	}
	return err
}

func identify(s openShare, directory string) (cluster.ShareIdentity, error) {
	info, err := os.Stat(s.path(directory))
	if err != nil {
		return cluster.ShareIdentity{}, err
	}
	return cluster.ShareIdentity{Filesystem: s.filesystem, Inode: info.Sys().(*syscall.Stat_t).Ino}, nil
}

// isEmpty reports false for a directory that cannot be read.
func isEmpty(path string) bool {
	dir, err := fstree.Open(path)
	if err != nil {
		return false
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return err == io.EOF
}

// create makes the volume's directory, or completes it. A registered share is left as it is.
func (r *request) create(s openShare) error {
	if r.Directory == "" {
		return nil
	}
	if err := os.Mkdir(s.path(r.Directory), 0o711); err != nil && !errors.Is(err, fs.ErrExist) {
		return explainWriteError(err)
	}
	if isEmpty(s.path(r.Directory)) {
		if err := r.writeMarker(s); err != nil {
			return explainWriteError(err)
		}
	}
	if err := r.checkMarker(s); err != nil {
		return err
	}
	if err := volume.MakeSharedDir(s.path(r.Directory, dataDir), r.Parameters); err != nil && !errors.Is(err, fs.ErrExist) {
		return errors.Join(err, r.remove(s))
	}
	return r.writeMarker(s) // SMB cannot sync a directory, but a journal commits it with a later file
}

func (r *request) writeMarker(s openShare) error {
	return writeSynced(s.path(r.Directory, markerFile), r.VolumeID.String()+"\n")
}

// writeSynced writes a marker that survives a power loss of the server. It never truncates the file.
func writeSynced(path, text string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	return errors.Join(err, file.Sync(), file.Close())
}

func explainWriteError(err error) error {
	switch {
	case errors.Is(err, unix.EROFS):
		return errors.New("it is read-only")
	case errors.Is(err, fs.ErrPermission):
		return errors.New("the server does not let the agent write to it: make its top directory writable for the " +
			"account of the mount, or for the user to which the export maps root")
	}
	return err
}

// errPartlyRemoved matches the error of a removal that has begun.
var errPartlyRemoved = errors.New("some of its files are removed")

// remove deletes the volume's directory. The marker goes last, so that a second attempt can continue.
func (r *request) remove(s openShare) error {
	dir := s.path(r.Directory)
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if !isEmpty(dir) {
		if err := r.checkMarker(s); err != nil {
			return err
		}
		if err := fstree.RemoveAll(s.path(r.Directory, dataDir)); err != nil {
			return fmt.Errorf("%w, and %w", err, errPartlyRemoved)
		}
		if err := os.Remove(s.path(r.Directory, markerFile)); err != nil {
			return fmt.Errorf("%w, and %w", err, errPartlyRemoved)
		}
	}
	if err := os.Remove(dir); err != nil && !errors.Is(err, unix.ENOTEMPTY) { // the cluster did not put other files there
		return fmt.Errorf("%w, and %w", err, errPartlyRemoved)
	}
	return nil
}

// test checks that volumes can be created in the share.
func (s openShare) test() error {
	dir, err := os.MkdirTemp(s.path(), ".cluster-test-")
	if err != nil {
		return explainWriteError(err)
	}
	return errors.Join(explainWriteError(os.WriteFile(filepath.Join(dir, markerFile), []byte("test\n"), 0o644)), os.RemoveAll(dir))
}
