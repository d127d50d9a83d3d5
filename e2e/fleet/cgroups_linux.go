package fleet

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
)

// supervisorCgroups returns the cgroups of the supervisor with this directory, one per hierarchy.
func supervisorCgroups(dir string) []string {
	sum := sha256.Sum256([]byte(dir))
	name := "cluster-" + hex.EncodeToString(sum[:6])
	v1, _ := filepath.Glob("/sys/fs/cgroup/*/" + name)
	v2, _ := filepath.Glob("/sys/fs/cgroup/" + name)
	return append(v1, v2...)
}

// TaskCgroups returns the cgroups of the tasks of the supervisor with this directory.
func TaskCgroups(dir string) (tasks []string) {
	for _, group := range supervisorCgroups(dir) {
		files, _ := filepath.Glob(filepath.Join(group, "*", "cgroup.procs"))
		for _, file := range files {
			tasks = append(tasks, filepath.Dir(file))
		}
	}
	return tasks
}

// RemoveCgroups removes the empty cgroups that a killed supervisor with this directory has left
// behind.
func RemoveCgroups(dir string) {
	for _, group := range append(TaskCgroups(dir), supervisorCgroups(dir)...) {
		_ = syscall.Rmdir(group)
	}
}

// thawCgroups resumes the paused tasks of a supervisor. In cgroup v1, they cannot be killed before.
func thawCgroups(dir string) {
	for _, task := range TaskCgroups(dir) {
		_ = os.WriteFile(filepath.Join(task, "freezer.state"), []byte("THAWED"), 0) // other hierarchies lack it
	}
}

// Limit restricts the running agent, its supervisor and its tasks to a percentage of one core, and to
// that much memory, until the supervisor exits.
func (n *Node) Limit(cpuPercent, memoryMB int) error {
	quota, memory := strconv.Itoa(cpuPercent*1000), strconv.Itoa(memoryMB<<20) // of the default period of 100 ms
	supervisor, _, ok := n.current()
	if !ok {
		return fmt.Errorf("limit node %s: not running", n.Name)
	}
	applied := 0
	for _, group := range supervisorCgroups(filepath.Join(n.Data(), "supervisor")) {
		for file, value := range map[string]string{"cpu.max": quota, "cpu.cfs_quota_us": quota, "memory.max": memory, "memory.limit_in_bytes": memory} {
			if _, err := os.Stat(filepath.Join(group, file)); err != nil {
				continue
			}
			err := os.WriteFile(filepath.Join(group, "agent", "cgroup.procs"), []byte(strconv.Itoa(supervisor)), 0)
			if err = errors.Join(err, os.WriteFile(filepath.Join(group, file), []byte(value), 0)); err != nil {
				return fmt.Errorf("limit node %s: %w", n.Name, err)
			}
			applied++
		}
	}
	if applied < 2 {
		return fmt.Errorf("limit node %s: its cgroups lack the cpu or the memory controller", n.Name)
	}
	return nil
}
