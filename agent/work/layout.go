package work

import (
	"os"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// dirLayout is the set of permissions on the directories of one task.
//
// A container may run as any user, so its directories are open to all, as in Nomad, and a closed
// parent keeps the host's users out. Normally that parent is the allocation directory. Tasks that
// use host paths must pass through it; then each task is closed separately.
type dirLayout struct {
	open        bool  // every user of the host may enter the allocation directory
	users       []int // otherwise the agent's user and these, in order
	sharedMode  os.FileMode
	taskMode    os.FileMode
	secretsMode os.FileMode
}

// isTaskDirPrivate reports whether the task directory is the closed parent.
func (l dirLayout) isTaskDirPrivate() bool { return l.taskMode == 0o700 }

// pathAccess says how a task reaches its directories.
type pathAccess struct {
	kind accessKind
	uid  int // for asUser
}

type accessKind uint8

const (
	asAgent      accessKind = iota // as the agent's user only, or not at all
	imageMounts                    // root mounts them into an image
	chrootMounts                   // root mounts them into the task directory, which is the task's root
	asUser                         // by host paths, as one user
	asAnyUser                      // by host paths as root, which may switch to any user
)

// layoutFor returns the layout of the i-th of the tasks of an allocation.
func layoutFor(tasks []pathAccess, i int) dirLayout {
	l := dirLayout{sharedMode: 0o777, taskMode: 0o777, secretsMode: 0o777}
	for _, task := range tasks {
		l.open = l.open || task.kind == asAnyUser
		if task.kind == asUser && !slices.Contains(l.users, task.uid) {
			l.users = append(l.users, task.uid)
		}
	}
	slices.Sort(l.users)
	if !l.open && len(l.users) == 0 {
		return l
	}
	// No mount protects alloc/logs from these tasks, and root writes there.
	l.sharedMode |= os.ModeSticky
	if tasks[i].kind == imageMounts {
		l.taskMode = 0o700
	} else {
		l.taskMode, l.secretsMode = 0o755, 0o700
	}
	return l
}

// dirLayout returns the layout of one task of the allocation.
func (n *Node) dirLayout(a *cluster.Allocation, spec *cluster.Task) dirLayout {
	all := a.Group().Tasks
	tasks := make([]pathAccess, len(all))
	for i := range all {
		tasks[i] = n.pathAccess(a, &all[i])
	}
	return layoutFor(tasks, slices.IndexFunc(all, func(t cluster.Task) bool { return t.Name == spec.Name }))
}

func (n *Node) pathAccess(a *cluster.Allocation, spec *cluster.Task) pathAccess {
	d, self := n.config.Drivers[spec.Driver], n.self.Load()
	switch {
	case os.Geteuid() != 0, spec.Driver == "wait":
		return pathAccess{kind: asAgent}
	case spec.HasImage() && self.Drivers["docker"].Attributes["driver.docker.userns"] != "":
		return pathAccess{kind: asAnyUser} // the engine mounts as a user that is not known here
	case hasOwnFilesystem(d) && defaultUser(d) == "":
		return pathAccess{kind: imageMounts}
	case hasOwnFilesystem(d):
		return pathAccess{kind: chrootMounts}
	}
	user := taskUser(a, spec, self)
	if user == "" {
		user = defaultUser(d)
	}
	if uid, _, ok := lookupOwner(user); ok && uid != 0 {
		return pathAccess{kind: asUser, uid: uid}
	}
	return pathAccess{kind: asAnyUser}
}

// hasOwnFilesystem reports whether the driver isolates its tasks' file system.
func hasOwnFilesystem(d driver.Driver) bool {
	_, ok := d.(driver.Mounter)
	return ok
}

// restrict closes the parents of the task's directories. It runs before every start, because an
// earlier release left them open, and secrets/ is mounted again after a reboot.
func (d allocDir) restrict(task string, l dirLayout) error {
	if l.isTaskDirPrivate() {
		if err := os.Chown(d.task(task), os.Geteuid(), -1); err != nil {
			return err
		}
		if err := os.Chmod(d.task(task), l.taskMode); err != nil {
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
