package allocfs

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
	"github.com/cluster/cluster/internal/files/fstree"
)

// Dir is the path of an allocation directory. It contains alloc/{data,logs,tmp}, which the
// tasks share, <task>/{local,secrets,private,tmp}, and the scratch volumes.
type Dir string

// Shared returns the path of the directory that all tasks share.
func (d Dir) Shared() string { return filepath.Join(string(d), "alloc") }

// Task returns the path of a task's directory.
func (d Dir) Task(name string) string { return filepath.Join(string(d), name) }

// Local returns the path of a task's local directory.
func (d Dir) Local(task string) string { return filepath.Join(string(d), task, "local") }

// Secrets returns the path of a task's secrets directory.
func (d Dir) Secrets(task string) string { return filepath.Join(string(d), task, "secrets") }

// Create creates the missing directories of a task, and restricts access to them according to the
// layout. user is the task's user in the job.
func (d Dir) Create(task, user string, l Layout) error {
	uid, gid, chown := d.Owner(task, user)
	for _, dir := range []struct {
		path     string
		mode     os.FileMode
		taskOwns bool
	}{
		{string(d), 0o700, false},
		{d.Shared(), l.sharedMode, false},
		{filepath.Join(d.Shared(), "data"), 0o777, false},
		{filepath.Join(d.Shared(), "logs"), 0o755, false},
		{filepath.Join(d.Shared(), "tmp"), 0o777 | os.ModeSticky, false},
		{d.Task(task), l.taskMode, !l.isTaskDirPrivate()},
		{d.Local(task), 0o777, true},
		{d.Secrets(task), l.SecretsMode, true},
		{filepath.Join(d.Task(task), "private"), 0o700, false},
		{filepath.Join(d.Task(task), "tmp"), 0o777 | os.ModeSticky, true},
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

// WritePayload writes a dispatch payload to a path in the task's local/ directory. Symlinks cannot
// lead out of that directory. An existing file is replaced, so a restarted task finds the original
// payload.
func (d Dir) WritePayload(task, path, owner string, payload []byte) (err error) {
	failed := func(err error) error { return fmt.Errorf("write dispatch payload %.100q: %w", path, err) }
	root, err := os.OpenRoot(d.Local(task))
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
		if uid, gid, chown := d.Owner(task, owner); chown {
			err = file.Chown(uid, gid)
		}
	}
	if err = errors.Join(err, file.Close()); err != nil {
		return failed(err)
	}
	return nil
}

// clearSecrets removes the content of the task's secrets directory, which may not exist.
func (d Dir) clearSecrets(task string) error {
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

// HostDirs returns the host paths of the task's directories.
func (d Dir) HostDirs(task string) cluster.TaskDirs {
	return cluster.TaskDirs{Alloc: d.Shared(), Local: d.Local(task), Secrets: d.Secrets(task)}
}

// CreateMountPoint creates an empty directory or file in the allocation directory, unless it
// exists.
func (d Dir) CreateMountPoint(relPath string, isDir bool) error {
	root, err := os.OpenRoot(string(d))
	if err != nil {
		return err
	}
	defer root.Close()
	if isDir {
		return root.MkdirAll(relPath, 0o755)
	}
	if err := root.MkdirAll(filepath.Dir(relPath), 0o755); err != nil {
		return err
	}
	file, err := root.OpenFile(relPath, os.O_RDONLY|os.O_CREATE|NonBlocking, 0o644)
	if err != nil {
		return err
	}
	return file.Close()
}

// logFilePattern matches the names of task log files.
var logFilePattern = regexp.MustCompile(`\.std(out|err)\.[0-9]+$`)

// RemoveTaskData removes the files of stopped tasks and of the shared directory, except logs.
func (d Dir) RemoveTaskData(tasks []string) error {
	root, err := os.OpenRoot(string(d)) // tasks may have created symlinks
	if err != nil {
		return err
	}
	defer root.Close()
	for _, task := range tasks {
		err = errors.Join(err, d.UnmountSecrets(task))
	}
	for _, dir := range append([]string{"alloc", "alloc/logs"}, tasks...) {
		err = errors.Join(err, clearDir(root, dir, func(entry string) bool {
			name := path.Join(dir, entry)
			return name == "alloc/logs" || dir == "alloc/logs" && (logFilePattern.MatchString(name) || logindex.IsIndex(entry)) ||
				entry == "secrets" && slices.Contains(tasks, dir)
		}))
	}
	return err
}
