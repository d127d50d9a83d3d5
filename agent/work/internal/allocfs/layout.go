package allocfs

import (
	"os"
	"slices"
)

// Layout is the set of permissions on the directories of one task.
//
// A container may run as any user, so its directories are open to all, as in Nomad, and a closed
// parent keeps the host's users out. Normally that parent is the allocation directory. Tasks that
// use host paths must pass through it; then each task is closed separately.
type Layout struct {
	open        bool  // every user of the host may enter the allocation directory
	users       []int // otherwise the agent's user and these, in order
	sharedMode  os.FileMode
	taskMode    os.FileMode
	SecretsMode os.FileMode
}

// isTaskDirPrivate reports whether the task directory is the closed parent.
func (l Layout) isTaskDirPrivate() bool { return l.taskMode == 0o700 }

// PathAccess says how a task reaches its directories.
type PathAccess struct {
	Kind AccessKind
	UID  int // for AsUser
}

// AccessKind says how a task reaches its directories.
type AccessKind uint8

// These are the kinds of access.
const (
	AsAgent      AccessKind = iota // as the agent's user only, or not at all
	ImageMounts                    // root mounts them into an image
	ChrootMounts                   // root mounts them into the task directory, which is the task's root
	AsUser                         // by host paths, as one user
	AsAnyUser                      // by host paths as root, which may switch to any user
)

// LayoutFor returns the layout of the i-th of the tasks of an allocation.
func LayoutFor(tasks []PathAccess, i int) Layout {
	l := Layout{sharedMode: 0o777, taskMode: 0o777, SecretsMode: 0o777}
	for _, task := range tasks {
		l.open = l.open || task.Kind == AsAnyUser
		if task.Kind == AsUser && !slices.Contains(l.users, task.UID) {
			l.users = append(l.users, task.UID)
		}
	}
	slices.Sort(l.users)
	if !l.open && len(l.users) == 0 {
		return l
	}
	// No mount protects alloc/logs from these tasks, and root writes there.
	l.sharedMode |= os.ModeSticky
	if tasks[i].Kind == ImageMounts {
		l.taskMode = 0o700
	} else {
		l.taskMode, l.SecretsMode = 0o755, 0o700
	}
	return l
}

// restrict closes the parents of the task's directories. It runs before every start, because an
// earlier release left them open, and secrets/ is mounted again after a reboot.
func (d Dir) restrict(task string, l Layout) error {
	if l.isTaskDirPrivate() {
		if err := os.Chown(d.Task(task), os.Geteuid(), -1); err != nil {
			return err
		}
		if err := os.Chmod(d.Task(task), l.taskMode); err != nil {
			return err
		}
	}
	if !l.open && len(l.users) == 0 {
		return os.Chmod(string(d), 0o700)
	}
	if !l.open && allowUsers(string(d), l.users) == nil {
		return nil
	}
	return os.Chmod(string(d), 0o755) // also on file systems without ACLs
}
