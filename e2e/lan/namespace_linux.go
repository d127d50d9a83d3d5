package lan

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// hostNamespace is this process's network namespace. It is opened before any thread leaves it.
var hostNamespace = sync.OnceValues(func() (*os.File, error) { return os.Open("/proc/self/ns/net") })

// onLockedThread runs f on a dedicated thread. f may change the thread's network namespace, which
// is restored afterwards.
func onLockedThread(f func() error) error {
	back, err := hostNamespace()
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		err := f()
		if back := unix.Setns(int(back.Fd()), unix.CLONE_NEWNET); back != nil {
			done <- errors.Join(err, fmt.Errorf("leave network namespace: %w", back))
			return // still locked, so the thread exits
		}
		runtime.UnlockOSThread()
		done <- err
	}()
	return <-done
}

// inNamespace runs f on a thread in the namespace that is mounted at path.
func inNamespace(path string, f func() error) error {
	there, err := os.Open(path)
	if err != nil {
		return err
	}
	defer there.Close()
	return onLockedThread(func() error {
		if err := unix.Setns(int(there.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("enter network namespace: %w", err)
		}
		return f()
	})
}

// createNamespace creates a network namespace, mounts it at path, and runs f in it.
func createNamespace(path string, f func() error) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL, 0o444)
	if err != nil {
		return err
	}
	file.Close()
	err = onLockedThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("create network namespace: %w", err)
		}
		if err := unix.Mount("/proc/thread-self/ns/net", path, "", unix.MS_BIND, ""); err != nil {
			return fmt.Errorf("mount network namespace: %w", err)
		}
		return f()
	})
	if err != nil {
		err = errors.Join(err, removeNamespace(path))
	}
	return err
}

// removeNamespace kills the processes in the namespace at path, and removes it.
func removeNamespace(path string) error {
	if inode, mounted := namespaceOn(path); mounted {
		if err := killAll(inode); err != nil {
			return err
		}
		if err := unix.Unmount(path, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) { // already unmounted
			return fmt.Errorf("unmount %s: %w", path, err)
		}
	}
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// namespaceOn returns the inode of the namespace that is mounted at path, if any.
func namespaceOn(path string) (inode uint64, mounted bool) {
	var fs unix.Statfs_t
	var file unix.Stat_t
	if unix.Statfs(path, &fs) != nil || fs.Type != unix.NSFS_MAGIC || unix.Stat(path, &file) != nil {
		return 0, false
	}
	return file.Ino, true
}

// stat returns the fields of /proc/PID/stat from the state on, or nil if the process is gone.
func stat(pid int) []string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, rest, _ := strings.Cut(string(text), ") ")
	return strings.Fields(rest)
}

// namespacePIDs returns the live processes in a namespace, except this one. It includes their
// descendants in other namespaces, such as containers.
func namespacePIDs(inode uint64) []int { return scanProcesses(inode, listPIDs) }

func listPIDs() (pids []int) {
	entries, _ := filepath.Glob("/proc/[0-9]*")
	for _, entry := range entries {
		pid, _ := strconv.Atoi(filepath.Base(entry))
		pids = append(pids, pid)
	}
	return pids
}

// scanProcesses implements namespacePIDs. It lists the processes again if one has exited, because
// that one may have started a daemon first.
func scanProcesses(inode uint64, list func() []int) []int {
	want := fmt.Sprintf("net:[%d]", inode)
	children := map[int][]int{}
	scanned, seen := map[int]bool{os.Getpid(): true}, map[int]bool{os.Getpid(): true}
	var found []int
	for again := true; again; {
		again = false
		for _, pid := range list() {
			if scanned[pid] {
				continue
			}
			scanned[pid] = true
			namespace, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
			fields := stat(pid)
			exited := len(fields) < 2 || fields[0] == "Z"
			again = again || exited || errors.Is(err, os.ErrNotExist)
			if exited {
				continue
			}
			parent, _ := strconv.Atoi(fields[1])
			children[parent] = append(children[parent], pid)
			if namespace == want {
				found, seen[pid] = append(found, pid), true
			}
		}
	}
	for i := 0; i < len(found); i++ {
		for _, child := range children[found[i]] {
			if !seen[child] {
				found, seen[child] = append(found, child), true
			}
		}
	}
	return found
}

// killTimeout limits the wait for killed processes.
const killTimeout = 10 * time.Second

// killAll kills all processes in a namespace and waits until they are gone. Unreaped zombies can
// remain.
func killAll(inode uint64) error {
	for deadline := time.Now().Add(killTimeout); ; {
		left := namespacePIDs(inode)
		if len(left) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("kill a machine's processes: %v did not exit", left)
		}
		for _, pid := range left {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited meanwhile
		}
		<-time.After(2 * time.Millisecond)
	}
}
