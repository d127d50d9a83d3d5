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
)

// Apart runs f on a thread that nothing else will run on.
func Apart(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		if unix.Gettid() == unix.Getpid() {
			Apart(f) // the first thread stands for the process, and never ends
			runtime.UnlockOSThread()
			return
		}
		f()
	}()
	<-done
}

// Able is nil if this process may give tasks mounts of their own. It is asked once, and is safe for use by many at a time.
func Able() error { return checkMountSupport() }

var checkMountSupport = sync.OnceValue(func() (err error) {
	Apart(func() { err = unshareMounts() })
	if err != nil {
		return fmt.Errorf("volumes are unavailable for tasks outside containers: the agent may not mount file systems: run it as root and not in a container: %w", err)
	}
	return nil
})

// unshareMounts gives this thread a view of its own of what is mounted, which begins at its root: where chroot(1) led there, what the machine has around it is dropped. Nothing
// leads there then: commands that join a task begin at the top of its mounts, and a root that is one itself can be exchanged for a container's.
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
	if err := unix.Setns(own, unix.CLONE_NEWNS); err != nil { // to the top of its own copy: only from there can all be kept from the machine's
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

// isRoot reports whether a folder is this thread's root. The same folder elsewhere, to which it is bound, is another one.
func isRoot(dir int) (bool, error) {
	var a, b unix.Statx_t
	const wanted = unix.STATX_INO | unix.STATX_MNT_ID
	err := unix.Statx(dir, "", unix.AT_EMPTY_PATH, wanted, &a)
	if err == nil {
		err = unix.Statx(unix.AT_FDCWD, "/", 0, wanted, &b)
	}
	return a.Mnt_id == b.Mnt_id && a.Dev_major == b.Dev_major && a.Dev_minor == b.Dev_minor && a.Ino == b.Ino, err
}

// pivotToRoot has this thread's mounts begin at a folder, and drops the others.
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

// Furnish has this thread, and what it forks, see what a task is to see: call it Apart. With confined, programs gain no rights by their files.
func Furnish(v View, noNewPrivs bool) error {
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
	// All sources are opened first: one may lie where another is mounted.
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
	slices.SortStableFunc(all, func(a, b opened) int { return cmp.Compare(a.Target, b.Target) }) // the outer ones first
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

// remountReadOnly has nobody write below a mount, nor to what is mounted there.
func remountReadOnly(target string) error {
	err := unix.MountSetattr(unix.AT_FDCWD, target, unix.AT_RECURSIVE, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
	if !errors.Is(err, unix.ENOSYS) {
		return err
	}
	return unix.Mount("", target, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "") // Linux before 5.12
}

// setNoNewPrivs keeps programs of this thread from rights that their files give. Who chooses what stands at /etc, or the machine's name, could have sudo believe
// anything.
func setNoNewPrivs(noNewPrivs bool) error {
	if !noNewPrivs {
		return nil
	}
	return unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
}

// Join has this thread, and what it forks, see what the process of a task sees: call it Apart.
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
	for _, k := range namespaces { // all before the first: /proc may be another one then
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
