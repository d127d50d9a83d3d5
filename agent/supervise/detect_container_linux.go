package supervise

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/cluster/cluster/agent/supervise/internal/cgroup"
)

// Confined reports whether process pid is in a task, a container or a separate namespace that this
// process is not in, where root must not be trusted as the host's root. It returns a description,
// or "" if not. supervisor is the PID of this process's supervisor, or 0. An error means that this
// cannot be determined.
func Confined(pid, supervisor int) (string, error) {
	self := os.Getpid()
	there, err := readCgroupFile(pid)
	if err != nil {
		return "", fmt.Errorf("find cgroups of process %d: %w", pid, err)
	}
	here, err := readCgroupFile(self)
	if err != nil {
		return "", fmt.Errorf("find own cgroups: %w", err)
	}
	switch {
	case taskFromCgroups(there) != taskFromCgroups(here), taskFromAncestry(pid, self, supervisor) != ownTask():
		return "a task", nil
	case !bytes.Equal(containerID.Find(there), containerID.Find(here)):
		return "a container", nil
	}
	for _, ns := range []struct {
		of  func(int) (string, error)
		own func() (string, error)
	}{{pidNamespace, ownPIDNamespace}, {userNamespace, ownUserNamespace}} {
		there, err := ns.of(pid)
		if err != nil {
			return "", fmt.Errorf("find namespaces of process %d: %w", pid, err)
		}
		if here, err := ns.own(); err != nil || here != there {
			return "a separate namespace", err
		}
	}
	return "", nil
}

// The task and the namespaces of this process do not change, so they are read once. Its cgroups can.
var (
	ownTask          = sync.OnceValue(func() string { return taskFromAncestry(os.Getpid(), os.Getpid(), 0) })
	ownPIDNamespace  = cacheForSelf(pidNamespace)
	ownUserNamespace = cacheForSelf(userNamespace)
)

// cacheForSelf returns a function that calls read for this process until that succeeds, and then
// returns the same result.
func cacheForSelf(read func(pid int) (string, error)) func() (string, error) {
	var cached atomic.Pointer[string]
	return func() (string, error) {
		if value := cached.Load(); value != nil {
			return *value, nil
		}
		value, err := read(os.Getpid())
		if err == nil {
			cached.Store(&value)
		}
		return value, err
	}
}

func readCgroupFile(pid int) ([]byte, error) { return readProcFile(procFile(pid, "cgroup")) }

func procFile(pid int, name string) string { return "/proc/" + strconv.Itoa(pid) + "/" + name }

// taskCgroupPattern matches a supervisor's parent cgroup and captures the child's name.
var taskCgroupPattern = regexp.MustCompile(`/cluster-[0-9a-f]{12}/([^/\n]+)`)

// taskFromCgroups returns the innermost task cgroup, of any supervisor, in the content of
// /proc/PID/cgroup, or "".
func taskFromCgroups(groups []byte) string {
	task := ""
	for _, found := range taskCgroupPattern.FindAllSubmatch(groups, -1) {
		if name := string(found[1]); name != cgroup.AgentName {
			task = name
		}
	}
	return task
}

// taskFromAncestry returns the task that the process or one of its ancestors was started as, or "".
// The supervisor adopts orphans, so any of its descendants that does not descend from the agent,
// self, belongs to some task.
func taskFromAncestry(pid, self, supervisor int) string {
	return settledAncestry(func() (string, int) { return walkAncestry(pid, self, supervisor) })
}

// unknownTask stands for a task whose ID cannot be determined.
const unknownTask = "?"

// maxAncestryWalks limits the walks of one process's ancestors.
const maxAncestryWalks = 5

// settledAncestry repeats a walk that an exiting ancestor has interrupted, because the process has a
// new parent then. An ancestor that is unreadable twice is hidden from this user, and ends the walk.
// If the ancestors keep exiting, the process counts as a task.
func settledAncestry(walk func() (task string, unreadable int)) string {
	last := 0
	for range maxAncestryWalks {
		task, unreadable := walk()
		if unreadable == 0 || unreadable == last {
			return task
		}
		last = unreadable
	}
	return unknownTask
}

// walkAncestry is one attempt of taskFromAncestry. It also returns the process that it could not
// read, or 0.
func walkAncestry(pid, self, supervisor int) (task string, unreadable int) {
	own := false
	for pid > 0 {
		if id := taskIDOf(pid); id != "" {
			return id, 0
		}
		own = own || pid == self
		if pid == supervisor && !own {
			return unknownTask, 0
		}
		s, err := readStat(pid)
		if err != nil {
			return "", pid
		}
		pid = s.ppid
	}
	return "", 0
}

// pidNamespace identifies a process's PID namespace by its nesting depth, which is enough to tell
// it from this process's.
func pidNamespace(pid int) (string, error) {
	text, err := readProcFile(procFile(pid, "status"))
	if err != nil {
		return "", err
	}
	_, rest, _ := bytes.Cut(text, []byte("\nNSpid:"))
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	return strconv.Itoa(len(bytes.Fields(line))), nil
}

// userNamespace identifies a process's user namespace. Without permission to read that, it compares
// UID maps.
func userNamespace(pid int) (string, error) {
	name, err := os.Readlink(procFile(pid, "ns/user"))
	switch {
	case errors.Is(err, fs.ErrPermission):
		other, err := os.ReadFile(procFile(pid, "uid_map"))
		if err != nil {
			return "", err
		}
		if own, err := os.ReadFile("/proc/self/uid_map"); err != nil || !bytes.Equal(own, other) {
			return "", err
		}
		return os.Readlink("/proc/self/ns/user")
	case errors.Is(err, fs.ErrNotExist):
		_, err = os.Stat(procFile(pid, "")) // if the process exists, the kernel has no user namespaces
		return "", err
	}
	return name, err
}
