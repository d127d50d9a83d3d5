package fleet

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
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
