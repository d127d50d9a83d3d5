// This file sets the owner of a task's files.

package work

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path"
	"strconv"
	"strings"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/cluster"
)

// imageUserFile has the "uid:gid" that the task's driver found in its image. Files that are written
// later, also by a restarted agent, get this owner.
func imageUserFile(task string) string { return path.Join(task, "private", "user") }

// owner returns the IDs for files of the task's user, whose name in the job is name. ok is false if
// the user is unknown, or this process cannot give files away.
func (d allocDir) owner(task, name string) (uid, gid int, ok bool) {
	if uid, gid, ok := d.imageUser(task); ok {
		return uid, gid, true
	}
	return lookupOwner(name)
}

func (d allocDir) imageUser(task string) (uid, gid int, ok bool) {
	root, err := os.OpenRoot(string(d))
	if err != nil {
		return 0, 0, false
	}
	defer root.Close()
	text, err := readIn(root, imageUserFile(task), 64)
	if err == nil {
		_, err = fmt.Sscanf(string(text), "%d:%d", &uid, &gid)
	}
	return uid, gid, err == nil && os.Geteuid() == 0
}

// lookupOwner finds a user of the host. ok is false if this process cannot give files away.
func lookupOwner(name string) (uid, gid int, ok bool) {
	name, _, _ = strings.Cut(name, ":")
	if name == "" || os.Geteuid() != 0 {
		return 0, 0, false
	}
	found, err := user.Lookup(name)
	if err != nil {
		if uid, err := strconv.Atoi(name); err == nil {
			return uid, -1, true
		}
		return 0, 0, false
	}
	uid, _ = strconv.Atoi(found.Uid)
	gid, _ = strconv.Atoi(found.Gid)
	return uid, gid, true
}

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
	into := artifact.Place{Root: string(s.dirs), Task: s.spec.Name, UID: uid, GID: gid}
	for _, a := range s.artifacts {
		if err := s.client.fetcher.Chown(a, into); err != nil {
			return err
		}
	}
	oldUID, oldGID, recorded := s.dirs.imageUser(s.spec.Name)
	if recorded && oldUID == uid && oldGID == gid || !recorded && s.task.User == "" && uid == 0 && gid == 0 {
		return nil // the files were written with this owner
	}
	root, err := os.OpenRoot(string(s.dirs))
	if err != nil {
		return err
	}
	defer root.Close()
	for _, name := range s.userFiles() {
		if err := root.Lchown(name, uid, gid); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("change the owner of the task's files to user %d: %w", uid, err)
		}
	}
	return replaceIn(root, imageUserFile(s.spec.Name), fmt.Appendf(nil, "%d:%d", uid, gid), ownership{0o600, -1, -1})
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
		for _, file := range s.rendered.files {
			if file.userOwned {
				names = append(names, file.path)
			}
		}
	}
	return names
}
