// This file looks up the user that owns a task's files.

package allocfs

import (
	"fmt"
	"os"
	"os/user"
	"path"
	"strconv"
	"strings"
)

// ImageUserFile has the "uid:gid" that the task's driver found in its image. Files that are written
// later, also by a restarted agent, get this owner.
func ImageUserFile(task string) string { return path.Join(task, "private", "user") }

// Owner returns the IDs for files of the task's user, whose name in the job is name. ok is false if
// the user is unknown, or this process cannot give files away.
func (d Dir) Owner(task, name string) (uid, gid int, ok bool) {
	if uid, gid, ok := d.ImageUser(task); ok {
		return uid, gid, true
	}
	return LookupOwner(name)
}

// ImageUser returns the IDs in ImageUserFile. ok is false without that file, or without root.
func (d Dir) ImageUser(task string) (uid, gid int, ok bool) {
	root, err := os.OpenRoot(string(d))
	if err != nil {
		return 0, 0, false
	}
	defer root.Close()
	text, err := ReadIn(root, ImageUserFile(task), 64)
	if err == nil {
		_, err = fmt.Sscanf(string(text), "%d:%d", &uid, &gid)
	}
	return uid, gid, err == nil && os.Geteuid() == 0
}

// LookupOwner finds a user of the host. ok is false if this process cannot give files away.
func LookupOwner(name string) (uid, gid int, ok bool) {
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
