package work

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/cluster/cluster/agent/internal/fstree"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// allocDir is the path of an allocation directory. It contains alloc/{data,logs,tmp}, which the
// tasks share, and <task>/{local,secrets,private,tmp}.
type allocDir string

func (d allocDir) shared() string             { return filepath.Join(string(d), "alloc") }
func (d allocDir) task(name string) string    { return filepath.Join(string(d), name) }
func (d allocDir) local(task string) string   { return filepath.Join(string(d), task, "local") }
func (d allocDir) secrets(task string) string { return filepath.Join(string(d), task, "secrets") }

// create creates the missing directories of a task, and restricts access to them according to the
// layout. user is the task's user in the job.
func (d allocDir) create(task, user string, l dirLayout) error {
	uid, gid, chown := d.owner(task, user)
	for _, dir := range []struct {
		path     string
		mode     os.FileMode
		taskOwns bool
	}{
		{string(d), 0o700, false},
		{d.shared(), l.sharedMode, false},
		{filepath.Join(d.shared(), "data"), 0o777, false},
		{filepath.Join(d.shared(), "logs"), 0o755, false},
		{filepath.Join(d.shared(), "tmp"), 0o777 | os.ModeSticky, false},
		{d.task(task), l.taskMode, !l.isTaskDirPrivate()},
		{d.local(task), 0o777, true},
		{d.secrets(task), l.secretsMode, true},
		{filepath.Join(d.task(task), "private"), 0o700, false},
		{filepath.Join(d.task(task), "tmp"), 0o777 | os.ModeSticky, true},
	} {
		err := os.Mkdir(dir.path, dir.mode.Perm())
		if errors.Is(err, os.ErrExist) {
			continue // keep the task's changes
		}
		if err == nil {
			err = os.Chmod(dir.path, dir.mode) // override the umask
		}
		if err == nil && dir.taskOwns && chown {
			err = os.Chown(dir.path, uid, gid)
		}
		if err != nil {
			return fmt.Errorf("create task directory: %w", err)
		}
	}
	if err := d.restrict(task, l); err != nil {
		return fmt.Errorf("restrict access to the allocation directory: %w", err)
	}
	return nil
}

// writePayload writes a dispatch payload to a path in the task's local/ directory. Symlinks cannot
// lead out of that directory. An existing file is replaced, so a restarted task finds the original
// payload.
func (d allocDir) writePayload(task, path, owner string, payload []byte) (err error) {
	failed := func(err error) error { return fmt.Errorf("write dispatch payload %.100q: %w", path, err) }
	root, err := os.OpenRoot(d.local(task))
	if err != nil {
		return failed(err)
	}
	defer root.Close()
	path = filepath.Clean(strings.TrimLeft(path, "/"))
	var file *os.File
	err = fstree.WithAccess(root, func() (err error) {
		if err := root.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := fstree.RemoveAllIn(root, path); err != nil {
			return err
		}
		file, err = root.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
		return err
	}, filepath.Dir(path))
	if err != nil {
		return failed(err)
	}
	if _, err = file.Write(payload); err == nil {
		if uid, gid, chown := d.owner(task, owner); chown {
			err = file.Chown(uid, gid)
		}
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return failed(err)
	}
	return nil
}

// clearSecrets removes the content of the task's secrets directory, which may not exist.
func (d allocDir) clearSecrets(task string) error {
	root, err := os.OpenRoot(string(d))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer root.Close()
	return clearDir(root, task+"/secrets", func(string) bool { return false })
}

func (n *Node) allocDir(id cluster.ID) allocDir {
	return allocDir(filepath.Join(n.config.AllocDir, id.String()))
}

// taskDirs returns the task's directories as the task sees them.
func taskDirs(d driver.Driver, dirs allocDir, task string) cluster.TaskDirs {
	if m, ok := d.(driver.Mounter); ok {
		inside := m.Mounts()
		return cluster.TaskDirs{Alloc: inside.AllocDir, Local: inside.LocalDir, Secrets: inside.SecretsDir}
	}
	return dirs.hostDirs(task)
}

// hostDirs returns the host paths of the task's directories.
func (d allocDir) hostDirs(task string) cluster.TaskDirs {
	return cluster.TaskDirs{Alloc: d.shared(), Local: d.local(task), Secrets: d.secrets(task)}
}
