// This file sets up mount namespaces and volume mounts for tasks outside containers.

package container

import (
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/lists"
)

// OnLockedThread runs f on a locked OS thread that is never reused, and waits for it to return.
func OnLockedThread(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		if unix.Gettid() == unix.Getpid() {
			OnLockedThread(f) // the main thread represents the process and never exits
			runtime.UnlockOSThread()
			return
		}
		f()
	}()
	<-done
}

// MountsSupported returns nil if this process can create mount namespaces for tasks. The result is
// cached. It is safe for concurrent use.
func MountsSupported() error { return checkMountSupport() }

var checkMountSupport = sync.OnceValue(func() (err error) {
	OnLockedThread(func() { err = unshareMounts() })
	if err != nil {
		return fmt.Errorf("volumes are unavailable for tasks outside containers: the agent may not mount file systems: run it as root and not in a container: %w", err)
	}
	return nil
})

// unshareMounts gives this thread its own mount namespace. In a chroot, it makes the chroot
// directory the root of the namespace and drops all mounts outside it. This prevents escapes,
// because commands that join a task start at the namespace's root. It also allows a later
// pivot_root into a container.
func unshareMounts() error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return err
	}
	root, err := unix.Open("/", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(root)
	dir, err := unix.Open(".", unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(dir)
	own, err := unix.Open(fmt.Sprintf("/proc/self/task/%d/ns/mnt", unix.Gettid()), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(own)
	if err := unix.Setns(own, unix.CLONE_NEWNS); err != nil { // go to the namespace's real root, from where propagation can be disabled for all mounts
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SLAVE, ""); err != nil {
		return err
	}
	if top, err := isRoot(root); err != nil {
		return err
	} else if top {
		return unix.Fchdir(dir)
	}
	return pivotToRoot(root)
}

// isRoot reports whether the directory is this thread's root. A bind mount of the same directory
// does not count.
func isRoot(dir int) (bool, error) {
	var a, b unix.Statx_t
	const wanted = unix.STATX_INO | unix.STATX_MNT_ID
	err := unix.Statx(dir, "", unix.AT_EMPTY_PATH, wanted, &a)
	if err == nil {
		err = unix.Statx(unix.AT_FDCWD, "/", 0, wanted, &b)
	}
	return a.Mnt_id == b.Mnt_id && a.Dev_major == b.Dev_major && a.Dev_minor == b.Dev_minor && a.Ino == b.Ino, err
}

// pivotToRoot makes a directory the root of this thread's mount namespace, and drops all mounts
// outside it.
func pivotToRoot(root int) error {
	tree, err := unix.OpenTree(root, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE|unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(tree)
	if err := unix.MoveMount(tree, "", root, "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH); err != nil {
		return err
	}
	if err := unix.Fchdir(tree); err != nil {
		return err
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return err
	}
	if err := unix.Unmount(".", unix.MNT_DETACH); err != nil {
		return err
	}
	return unix.Chdir("/")
}

// Isolate applies v to the current thread and the processes that it forks. Call it within
// [OnLockedThread]. If noNewPrivs is true, setuid binaries and file capabilities grant no
// privileges.
func Isolate(v Isolation, noNewPrivs bool) error {
	if err := v.Network.join(); err != nil {
		return err
	}
	if err := unshareMounts(); err != nil {
		return fmt.Errorf("create mount namespace: %w", err)
	}
	if err := unmountNetNamespaces(); err != nil {
		return err
	}
	if err := v.Network.hideHostResolvers(); err != nil {
		return err
	}
	names, err := v.dnsMounts()
	if err != nil {
		return err
	}
	if err := mountAll(slices.Concat(names, v.Mounts)); err != nil {
		return err
	}
	return setNoNewPrivs(noNewPrivs)
}

func mountAll(mounts []Mount) error {
	// Open all sources first, because one mount may cover the source of another.
	type opened struct {
		Mount
		fd int
	}
	var all []opened
	defer func() {
		for _, o := range all {
			unix.Close(o.fd)
		}
	}()
	for _, m := range mounts {
		fd, err := unix.Open(m.Source, unix.O_PATH|unix.O_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("mount %s: %w", m.Source, err)
		}
		all = append(all, opened{m, fd})
	}
	lists.SortStable(all, func(a, b opened) int { return cmp.Compare(a.Target, b.Target) }) // parents before children
	for _, o := range all {
		err := unix.Mount("/proc/self/fd/"+strconv.Itoa(o.fd), o.Target, "", unix.MS_BIND|unix.MS_REC, "")
		if err == nil && o.ReadOnly {
			err = remountReadOnly(o.Target)
		}
		if err != nil {
			return fmt.Errorf("mount %s at %s: %w", o.Source, o.Target, err)
		}
	}
	return nil
}

// remountReadOnly makes a mount and its submounts read-only.
func remountReadOnly(target string) error {
	err := unix.MountSetattr(unix.AT_FDCWD, target, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	if !errors.Is(err, unix.ENOSYS) {
		return err
	}
	return unix.Mount("", target, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "") // Linux before 5.12
}

// setNoNewPrivs sets no_new_privs on this thread, if requested. Otherwise a job that controls /etc
// or the host name could trick sudo.
func setNoNewPrivs(noNewPrivs bool) error {
	if !noNewPrivs {
		return nil
	}
	return unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
}

// Join moves the current thread, and the processes that it forks, into the namespaces of process
// pid. Call it within [OnLockedThread].
func Join(pid int, noNewPrivs bool) error {
	namespaces := []struct {
		name string
		kind int
	}{{"net", unix.CLONE_NEWNET}, {"uts", unix.CLONE_NEWUTS}, {"mnt", unix.CLONE_NEWNS}}
	if err := unix.Unshare(unix.CLONE_FS); err != nil {
		return fmt.Errorf("enter the task's mount namespace: %w", err)
	}
	var files []int
	defer func() {
		for _, fd := range files {
			unix.Close(fd)
		}
	}()
	for _, k := range namespaces { // open all first: /proc may differ after setns
		fd, err := unix.Open("/proc/"+strconv.Itoa(pid)+"/ns/"+k.name, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("enter the task's namespaces: %w", err)
		}
		files = append(files, fd)
	}
	for i, k := range namespaces {
		if err := unix.Setns(files[i], k.kind); err != nil {
			return fmt.Errorf("enter the task's namespace (%s): %w", k.name, err)
		}
	}
	return setNoNewPrivs(noNewPrivs)
}
