package supervise

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strconv"
)

// Confined says what a process is in and this one is not: a task, a container, or a namespace of its own; "" if it is in none. Who is
// root in there is not root here. supervisor is the PID of this process's, 0 if it has none. The error says that it cannot be told.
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
	case taskFromCgroups(there) != taskFromCgroups(here), taskFromAncestry(pid, self, supervisor) != taskFromAncestry(self, self, supervisor):
		return "a task", nil
	case !bytes.Equal(containerID.Find(there), containerID.Find(here)):
		return "a container", nil
	}
	for _, own := range []func(int) (string, error){pidNamespace, userNamespace} {
		there, err := own(pid)
		if err != nil {
			return "", fmt.Errorf("find namespaces of process %d: %w", pid, err)
		}
		if here, err := own(self); err != nil || here != there {
			return "a separate namespace", err
		}
	}
	return "", nil
}

func readCgroupFile(pid int) ([]byte, error) { return os.ReadFile(procFile(pid, "cgroup")) }

func procFile(pid int, name string) string { return "/proc/" + strconv.Itoa(pid) + "/" + name }

// taskCgroupPattern is the name of a supervisor's control group, and what is in it.
var taskCgroupPattern = regexp.MustCompile(`/cluster-[0-9a-f]{12}/([^/\n]+)`)

// taskFromCgroups is the innermost task whose control group is among those that a process is in, whoever supervises it; "" if there is none.
func taskFromCgroups(groups []byte) string {
	task := ""
	for _, found := range taskCgroupPattern.FindAllSubmatch(groups, -1) {
		if name := string(found[1]); name != agentCgroup {
			task = name
		}
	}
	return task
}

// taskFromAncestry is the task that a process or one that it comes from was started as, "" if there is none. Orphans are the supervisor's:
// whoever comes from it, but not from its agent self, is some task's.
func taskFromAncestry(pid, self, supervisor int) string {
	own := false
	for pid > 0 {
		if id := taskIDOf(pid); id != "" {
			return id
		}
		own = own || pid == self
		if pid == supervisor && !own {
			return "?"
		}
		s, err := readStat(pid)
		if err != nil {
			return ""
		}
		pid = s.ppid
	}
	return ""
}

// pidNamespace tells apart the PID namespaces of processes that can be seen from here: how deep they are below ours.
func pidNamespace(pid int) (string, error) {
	text, err := os.ReadFile(procFile(pid, "status"))
	if err != nil {
		return "", err
	}
	_, rest, _ := bytes.Cut(text, []byte("\nNSpid:"))
	line, _, _ := bytes.Cut(rest, []byte("\n"))
	return strconv.Itoa(len(bytes.Fields(line))), nil
}

// userNamespace is the user namespace of a process. Who may not look into the process sees at least which users it has.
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
		_, err = os.Stat(procFile(pid, "")) // a kernel without them, if the process is there
		return "", err
	}
	return name, err
}
