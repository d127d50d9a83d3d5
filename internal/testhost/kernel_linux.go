package testhost

import (
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// CheckNamespaces returns nil if this process can create the Linux namespaces of a container.
func CheckNamespaces() error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread exits with this goroutine, and so do its namespaces
		if unix.Gettid() == unix.Getpid() {
			defer runtime.UnlockOSThread()
			result <- CheckNamespaces() // the main thread never exits, so use another one
			return
		}
		result <- unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWNET | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS)
	}()
	return <-result
}

// NeedsNamespaces skips the test unless it runs as root and can create Linux namespaces.
func NeedsNamespaces(t testing.TB) {
	t.Helper()
	NeedsRoot(t)
	if err := CheckNamespaces(); err != nil {
		t.Skip("needs Linux namespaces:", err)
	}
}

// NeedsOverlay is like NeedsNamespaces. It also skips the test if the temporary directory is on
// overlayfs, which cannot be the upper layer of another overlay.
func NeedsOverlay(t testing.TB) {
	t.Helper()
	NeedsNamespaces(t)
	var stat unix.Statfs_t
	if err := unix.Statfs(os.TempDir(), &stat); err != nil {
		t.Fatal(err)
	}
	if stat.Type == unix.OVERLAYFS_SUPER_MAGIC {
		t.Skip("needs a TMPDIR that is not on overlayfs")
	}
}

// NeedsCgroups skips the test unless it runs as root and each controller is in a writable
// hierarchy, of either cgroup version.
func NeedsCgroups(t testing.TB, controllers ...string) {
	t.Helper()
	available := slices.Concat(hierarchy(t, "cgroup").controllers, hierarchy(t, "cgroup2").controllers)
	for _, name := range controllers {
		if !slices.Contains(available, name) {
			t.Skipf("needs the cgroup controller %s", name)
		}
	}
}

// NeedsCgroupV1 is like NeedsCgroups, for a controller of cgroup v1.
func NeedsCgroupV1(t testing.TB, controller string) {
	t.Helper()
	if !slices.Contains(hierarchy(t, "cgroup").controllers, controller) {
		t.Skipf("needs the cgroup v1 controller %s", controller)
	}
}

// NeedsCgroupV2 skips the test unless it runs as root and cgroup v2 is mounted writable. It returns
// the mount point and the controllers, of which there may be none.
func NeedsCgroupV2(t testing.TB) (dir string, controllers []string) {
	t.Helper()
	unified := hierarchy(t, "cgroup2")
	if unified.dir == "" {
		t.Skip("needs cgroup v2")
	}
	return unified.dir, unified.controllers
}

// cgroupMounts describes the writable mounts of one cgroup version.
type cgroupMounts struct {
	dir         string   // the mount point of cgroup v2
	controllers []string // for cgroup v1, mixed with the other mount options
}

func hierarchy(t testing.TB, fsType string) cgroupMounts {
	t.Helper()
	NeedsRoot(t)
	var found cgroupMounts
	for line := range strings.Lines(readFile(t, "/proc/self/mounts")) {
		fields := strings.Split(line, " ")
		dir, options := fields[1], strings.Split(fields[3], ",")
		if fields[2] != fsType || !slices.Contains(options, "rw") {
			continue
		}
		if fsType == "cgroup2" {
			return cgroupMounts{dir, strings.Fields(readFile(t, filepath.Join(dir, "cgroup.controllers")))}
		}
		found.controllers = append(found.controllers, options...)
	}
	return found
}

func readFile(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
