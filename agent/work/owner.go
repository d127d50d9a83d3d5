// This file sets the owner of a task's files.

package work

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"strings"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/agent/work/internal/allocfs"
	"github.com/cluster/cluster/cluster"
)

// taskUser is the task's `user` setting, interpolated.
func taskUser(a *cluster.Allocation, spec *cluster.Task, node *cluster.Node) string {
	if !strings.Contains(spec.User, "${") {
		return spec.User
	}
	return a.TaskScope(node, spec.Name, cluster.TaskDirs{}).Interpolate(spec.User)
}

// deferOwnerToDriver lets the driver correct the owner of the task's files. The image cannot be pulled
// before they are written: its name and credentials may come from templates, or it is an artifact.
func (s *taskSetup) deferOwnerToDriver(context.Context) error {
	if os.Geteuid() == 0 && hasOwnFilesystem(s.driver) {
		s.task.SetOwner = s.setOwner
	}
	return nil
}

func (s *taskSetup) setOwner(uid, gid int) error {
	into := artifact.Destination{Root: string(s.dirs), Task: s.spec.Name, UID: uid, GID: gid}
	for _, a := range s.artifacts {
		if err := s.client.fetcher.Chown(a, into); err != nil {
			return err
		}
	}
	oldUID, oldGID, recorded := s.dirs.ImageUser(s.spec.Name)
	if recorded && oldUID == uid && oldGID == gid || !recorded && s.task.User == "" && uid == 0 && gid == 0 {
		return nil // the files were written with this owner
	}
	root, err := os.OpenRoot(string(s.dirs))
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range s.userFiles() {
		if err := chownKeepingMode(root, name, uid, gid); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("change the owner of the task's files to user %d: %w", uid, err)
		}
	}
	return allocfs.ReplaceIn(root, allocfs.ImageUserFile(s.spec.Name), fmt.Appendf(nil, "%d:%d", uid, gid), allocfs.Ownership{Mode: 0o600, UID: -1, GID: -1})
}

// chownKeepingMode changes a file's owner, and restores the setuid and setgid bits that this clears.
func chownKeepingMode(root *os.Root, name string, uid, gid int) error {
	info, err := root.Lstat(name)
	if err == nil {
		err = root.Lchown(name, uid, gid)
	}
	if err != nil || !info.Mode().IsRegular() || info.Mode()&(fs.ModeSetuid|fs.ModeSetgid) == 0 {
		return err
	}
	return root.Chmod(name, info.Mode())
}

// userFiles lists the paths in the allocation directory that belong to the task's user, except
// artifacts.
func (s *taskSetup) userFiles() []string {
	task := s.spec.Name
	names := []string{task + "/local", task + "/secrets", task + "/tmp"}
	if s.payload != "" {
		names = append(names, path.Join(task, "local", s.payload))
	}
	if s.rendered != nil {
		for _, file := range s.rendered.Files {
			if file.UserOwned {
				names = append(names, file.Path)
			}
		}
	}
	return names
}
