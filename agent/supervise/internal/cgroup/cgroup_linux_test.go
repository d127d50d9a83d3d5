package cgroup

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

// fakeProc creates a fake /proc with cgroup information. "AT" in mounts is replaced by at.
func fakeProc(t *testing.T, at, mounts, own string) string {
	t.Helper()
	proc := t.TempDir()
	if err := os.Mkdir(filepath.Join(proc, "self"), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{"mountinfo": mounts, "cgroup": own} {
		content = strings.ReplaceAll(content, "AT", at)
		if err := os.WriteFile(filepath.Join(proc, "self", name), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return proc
}

func readAll(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			b, _ := os.ReadFile(path)
			name, _ := filepath.Rel(dir, path)
			all[name] = string(b)
		}
		return nil
	})
	return all
}

var testLimits = Limits{CPUShares: 1000, CPUQuota: 250_000, CPUPeriod: 100_000, MemoryLimit: 64 << 20, MemoryLow: 32 << 20, PidsLimit: 100}

func TestCgroupVersion2(t *testing.T) {
	at := t.TempDir()
	proc := fakeProc(t, at, "30 1 0:26 / AT rw,nosuid - cgroup2 cgroup2 rw\n", "0::/\n")
	os.WriteFile(filepath.Join(at, "cgroup.controllers"), []byte("cpuset cpu io memory pids\n"), 0o644)
	c, reason := openCgroups(proc, "cluster-x", false, os.O_CREATE|os.O_APPEND)
	if c == nil || reason != "" {
		t.Fatal(reason)
	}
	if got := c.Controllers(); !slices.Equal(got, []string{"cpu", "memory", "pids"}) {
		t.Errorf("controllers %v, want cpu, memory and pids", got)
	}
	g := c.Group("t")
	if err := g.Create(testLimits); err != nil {
		t.Fatal(err)
	}
	if err := g.EnterThread(); err != nil {
		t.Fatal(err)
	}
	var attr syscall.SysProcAttr
	fd, err := g.SetCloneTarget(&attr)
	if err != nil || !attr.UseCgroupFD || attr.CgroupFD != fd {
		t.Errorf("place: %v %+v, want the cgroup's descriptor in the attributes", err, attr)
	}
	syscall.Close(fd)
	want := map[string]string{
		"cgroup.controllers":               "cpuset cpu io memory pids\n",
		"cgroup.subtree_control":           "+cpu+memory+pids",
		"cluster-x/cgroup.subtree_control": "+cpu+memory+pids",
		"cluster-x/cpu.weight":             strconv.Itoa(min(100*runtime.NumCPU(), 10_000)),
		"cluster-x/t/cpu.weight":           "39",
		"cluster-x/t/cpu.max":              "250000 100000",
		"cluster-x/t/memory.max":           "67108864",
		"cluster-x/t/memory.swap.max":      "0",
		"cluster-x/t/memory.low":           "33554432",
		"cluster-x/t/pids.max":             "100",
	}
	if got := readAll(t, at); !reflect.DeepEqual(got, want) {
		t.Errorf("written:\n%q\nwant:\n%q", got, want)
	}

	for name, content := range map[string]string{
		"cpu.stat":       "usage_usec 5000000\nnr_throttled 3\nthrottled_usec 7000\n",
		"memory.stat":    "anon 4096\nfile 8192\n",
		"memory.current": "12288\n",
		"memory.events":  "oom 2\noom_kill 1\n",
		"pids.current":   "6\n",
		"cgroup.procs":   "",
		"cgroup.kill":    "",
	} {
		os.WriteFile(filepath.Join(g.UnifiedDir(), name), []byte(content), 0o644)
	}
	st, _, err := g.Stats()
	wantStats := Stats{CPU: 5 * time.Second, Memory: 4096, MemoryCurrent: 12288, Cache: 8192, Pids: 6, Throttled: 7 * time.Millisecond, ThrottledN: 3, OOMKills: 1}
	if err != nil || st != wantStats {
		t.Errorf("stats %+v, %v; want %+v", st, err, wantStats)
	}
	if n := g.OOMKills(); n != 1 {
		t.Errorf("OOMKills = %d, want 1", n)
	}
	if n, err := g.Kill(); n != 0 || err != nil {
		t.Errorf("Kill of an empty cgroup = %d, %v; want 0", n, err)
	}
	os.WriteFile(filepath.Join(g.UnifiedDir(), "cgroup.events"), []byte("populated 1\nfrozen 0\n"), 0o644)
	if n, err := g.Kill(); n != 1 || err != nil {
		t.Errorf("Kill with an exiting process = %d, %v; want 1", n, err)
	}
	os.Mkdir(filepath.Join(g.UnifiedDir(), "below"), 0o755)
	os.WriteFile(filepath.Join(g.UnifiedDir(), "below", "cgroup.procs"), []byte("999999999\n"), 0o644)
	if n, err := g.Kill(); n != 1 || err != nil {
		t.Errorf("Kill with a process in a child cgroup = %d, %v; want 1", n, err)
	}
	if b, _ := os.ReadFile(filepath.Join(g.UnifiedDir(), "cgroup.kill")); string(b) != "1" {
		t.Errorf("cgroup.kill has %q, want \"1\"", b)
	}
}

func TestCgroupVersion2Delegated(t *testing.T) {
	at := t.TempDir()
	own := filepath.Join(at, "user.slice/app")
	os.MkdirAll(own, 0o755)
	proc := fakeProc(t, at, "30 1 0:26 / AT rw,nosuid - cgroup2 cgroup2 rw\n", "0::/user.slice/app\n")
	os.WriteFile(filepath.Join(own, "cgroup.controllers"), []byte("memory pids\n"), 0o644)
	os.Chmod(at, 0o555)
	t.Cleanup(func() { os.Chmod(at, 0o755) })
	if os.Geteuid() == 0 {
		becomeNobody(t, own, proc)
	}
	for range 2 { // again after a re-exec, possibly from the leaf
		c, reason := openCgroups(proc, "cluster-x", false, os.O_CREATE)
		if c == nil || reason != "" || c.unified != filepath.Join(own, "cluster-x") {
			t.Fatal(c, reason)
		}
		if got := c.Controllers(); !slices.Equal(got, []string{"memory", "pids"}) {
			t.Errorf("controllers %v, want memory and pids", got)
		}
		os.WriteFile(filepath.Join(proc, "self/cgroup"), []byte("0::/user.slice/app/supervisor\n"), 0o644)
	}
}

// With DelegateSubgroup=supervisor, tasks stay inside the unit although the root is writable.
func TestCgroupVersion2Unit(t *testing.T) {
	at := t.TempDir()
	unit := filepath.Join(at, "system.slice/cluster.service")
	os.MkdirAll(filepath.Join(unit, leafName), 0o755)
	proc := fakeProc(t, at, "30 1 0:26 / AT rw,nosuid - cgroup2 cgroup2 rw\n", "0::/system.slice/cluster.service/supervisor\n")
	os.WriteFile(filepath.Join(unit, "cgroup.controllers"), []byte("memory pids\n"), 0o644)
	c, reason := openCgroups(proc, "cluster-x", false, os.O_CREATE|os.O_APPEND)
	if c == nil || reason != "" || c.unified != filepath.Join(unit, "cluster-x") {
		t.Fatal(c, reason)
	}
	want := map[string]string{
		"cgroup.controllers":               "memory pids\n",
		"cgroup.subtree_control":           "+memory+pids",
		"cluster-x/cgroup.subtree_control": "+memory+pids",
	}
	if got := readAll(t, unit); !reflect.DeepEqual(got, want) {
		t.Errorf("written:\n%q\nwant:\n%q", got, want)
	}
	// A task from a supervisor that was started by hand is still found.
	if g := c.WithUnifiedParent(filepath.Join(at, "cluster-x")).Group("t"); g.UnifiedDir() != filepath.Join(at, "cluster-x/t") || c.Group("t").UnifiedDir() != filepath.Join(unit, "cluster-x/t") {
		t.Errorf("cgroups = %s and %s, want one under the recorded parent and one under the unit", g.UnifiedDir(), c.Group("t").UnifiedDir())
	}
}

// Before systemd 254, a unit's main process is in the unit's own cgroup. Enabling controllers there
// would prevent restarts, so tasks go outside the unit and the agent stays. Only a unit for a
// standalone supervisor keeps its tasks inside.
func TestCgroupVersion2UnitWithoutLeaf(t *testing.T) {
	at := t.TempDir()
	unit := filepath.Join(at, "system.slice/cluster-tasks.service")
	os.MkdirAll(unit, 0o755)
	proc := fakeProc(t, at, "30 1 0:26 / AT rw,nosuid - cgroup2 cgroup2 rw\n", "0::/system.slice/cluster-tasks.service\n")
	check := func(inside bool, unified string, abroad bool) {
		t.Helper()
		c, reason := openCgroups(proc, "cluster-x", inside, os.O_CREATE)
		if c == nil || reason != "" || c.unified != unified || c.outsideUnit != abroad {
			t.Errorf("inside %v: got %+v, %s; want outsideUnit = %v", inside, c, reason, abroad)
		}
	}
	check(false, filepath.Join(at, "cluster-x"), true)
	check(true, filepath.Join(at, "cluster-x"), true) // the cgroup is not delegated
	if err := unix.Setxattr(unit, "user.delegate", []byte("1"), 0); err != nil {
		t.Skip("needs a file system with attributes for temporary files:", err)
	}
	check(false, filepath.Join(at, "cluster-x"), true)
	check(true, filepath.Join(unit, "cluster-x"), false)
}

// A cgroup with processes cannot delegate some controllers, and with others no process can start
// below it.
func TestProcessesAreMovedToLeaf(t *testing.T) {
	top, names := testhost.NeedsCgroupV2(t)
	if len(names) == 0 {
		t.Skip("all controllers are in cgroup v1 hierarchies")
	}
	for _, name := range names {
		if err := os.WriteFile(filepath.Join(top, "cgroup.subtree_control"), []byte("+"+name), 0); err != nil {
			t.Skip("cannot enable controllers:", err)
		}
	}
	begin := func(group string) *exec.Cmd {
		dir, err := os.Open(group)
		if err != nil {
			t.Fatal(err)
		}
		defer dir.Close()
		cmd := exec.Command("sleep", "1000")
		cmd.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(dir.Fd())}
		if err := cmd.Start(); err != nil {
			t.Fatalf("start in %s: %v", group, err)
		}
		t.Cleanup(func() {
			cmd.Process.Kill()
			cmd.Wait()
		})
		return cmd
	}
	for _, name := range names {
		parent, err := os.MkdirTemp(top, "cluster-test-")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := removeDirTree(parent); err != nil {
				t.Error(err)
			}
		})
		own := filepath.Join(parent, "cluster-x")
		if err := os.MkdirAll(filepath.Join(own, "task"), 0o755); err != nil {
			t.Fatal(err)
		}
		cmd := begin(parent)
		c := &Manager{}
		c.enable(parent, own, name)
		if c.reason != "" || !slices.Equal(c.enabled, []string{name}) {
			t.Errorf("enabled %v: %s, want %s", c.enabled, c.reason, name)
		}
		if b, _ := os.ReadFile(filepath.Join(parent, leafName, "cgroup.procs")); strings.TrimSpace(string(b)) != fmt.Sprint(cmd.Process.Pid) {
			t.Errorf("processes in the leaf = %q, want %d", b, cmd.Process.Pid)
		}
		if b, _ := os.ReadFile(filepath.Join(own, "cgroup.subtree_control")); strings.TrimSpace(string(b)) != name {
			t.Errorf("subtree_control = %q, want %q", b, name)
		}
		begin(filepath.Join(own, "task"))
	}
}

// becomeNobody makes the test's thread access files as an ordinary user who owns the directories,
// because root can write everywhere.
func becomeNobody(t *testing.T, folders ...string) {
	const nobody = 65534
	for _, dir := range folders {
		filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { return os.Lchown(path, nobody, nobody) })
		for up := filepath.Dir(dir); up != os.TempDir() && len(up) > 1; up = filepath.Dir(up) {
			if info, err := os.Stat(up); err == nil {
				os.Chmod(up, info.Mode().Perm()|0o111)
			}
		}
	}
	runtime.LockOSThread()
	unix.Setfsuid(nobody)
	t.Cleanup(func() {
		unix.Setfsuid(0)
		runtime.UnlockOSThread()
	})
}

func TestCgroupVersion1Alone(t *testing.T) {
	at := t.TempDir()
	mounts := ""
	for _, name := range []string{"cpu,cpuacct", "memory", "pids", "freezer", "devices"} {
		mounts += fmt.Sprintf("31 1 0:29 /docker/abc AT/%s rw - cgroup cgroup rw,%s\n", name, name)
		os.MkdirAll(filepath.Join(at, name, "own"), 0o755)
	}
	proc := fakeProc(t, at, mounts, "4:memory:/docker/abc/own\n3:freezer:/docker/abc\n2:cpu,cpuacct:/docker/abc/own\n1:pids:/elsewhere\n")
	c, reason := openCgroups(proc, "cluster-x", false, os.O_CREATE|os.O_APPEND)
	if c == nil || reason != "" {
		t.Fatal(reason)
	}
	if got := c.Controllers(); !slices.Equal(got, []string{"cpu", "cpuacct", "memory", "pids"}) {
		t.Errorf("controllers %v, want cpu, cpuacct, memory and pids", got)
	}
	g := c.Group("t")
	if err := g.Create(testLimits); err != nil {
		t.Fatal(err)
	}
	if err := g.EnterThread(); err != nil {
		t.Fatal(err)
	}
	g.LeaveThread()
	want := map[string]string{
		"cpu,cpuacct/cluster-x/cpu.shares":               strconv.Itoa(min(1024*runtime.NumCPU(), 262_144)),
		"cpu,cpuacct/cluster-x/t/cpu.shares":             "1000",
		"cpu,cpuacct/cluster-x/t/cpu.cfs_period_us":      "100000",
		"cpu,cpuacct/cluster-x/t/cpu.cfs_quota_us":       "250000",
		"cpu,cpuacct/cluster-x/t/tasks":                  "0",
		"memory/cluster-x/t/memory.limit_in_bytes":       "67108864",
		"memory/cluster-x/t/memory.memsw.limit_in_bytes": "67108864",
		"memory/cluster-x/t/memory.soft_limit_in_bytes":  "33554432",
		"memory/cluster-x/t/tasks":                       "0",
		"pids/cluster-x/t/pids.max":                      "100",
		"pids/cluster-x/t/tasks":                         "0",
		"freezer/cluster-x/t/tasks":                      "0",
		"cpu,cpuacct/own/tasks":                          "0",
		"memory/own/tasks":                               "0",
		"freezer/tasks":                                  "0",
		"pids/tasks":                                     "0",
	}
	if got := readAll(t, at); !reflect.DeepEqual(got, want) {
		t.Errorf("written:\n%q\nwant:\n%q", got, want)
	}
}

func TestNoCgroups(t *testing.T) {
	proc := fakeProc(t, "", "30 1 0:26 / /proc rw - proc proc rw\n", "")
	if c, reason := openCgroups(proc, "x", false, 0); c != nil || reason != "no cgroups are mounted" {
		t.Error(c, reason)
	}
}

func TestDedupeMounts(t *testing.T) {
	v1 := func(point, controllers string) cgroupMount {
		return cgroupMount{root: "/", point: point, options: strings.Split(controllers, ",")}
	}
	v2 := func(point string) cgroupMount {
		return cgroupMount{root: "/", point: point, v2: true, options: []string{"rw"}}
	}
	for _, c := range []struct {
		name         string
		mounts, want []cgroupMount
	}{
		{"each once", []cgroupMount{v1("/sys/fs/cgroup/cpu", "rw,cpu"), v2("/sys/fs/cgroup/unified")}, []cgroupMount{v1("/sys/fs/cgroup/cpu", "rw,cpu"), v2("/sys/fs/cgroup/unified")}},
		{"another root's mount beside the host's", []cgroupMount{v2("/sys/fs/cgroup"), v2("/var/root/sys/fs/cgroup")}, []cgroupMount{v2("/sys/fs/cgroup")}},
		{"another root's mount before the host's", []cgroupMount{v1("/var/root/sys/fs/cgroup/cpu", "rw,cpu"), v1("/sys/fs/cgroup/cpu", "rw,cpu")}, []cgroupMount{v1("/sys/fs/cgroup/cpu", "rw,cpu")}},
		{"none in the usual place", []cgroupMount{v2("/a"), v2("/b")}, []cgroupMount{v2("/a")}},
	} {
		if got := dedupeMounts(c.mounts); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestGroupWasUsed(t *testing.T) {
	for _, c := range []struct {
		name  string
		files map[string]string // nil: the cgroup does not exist
		want  bool
	}{
		{"not made", nil, false},
		{"made", map[string]string{"cgroup.procs": "", "cgroup.events": "populated 0\n", "cpu.stat": "usage_usec 0\nuser_usec 0\n"}, false},
		{"left", map[string]string{"cgroup.procs": "", "cgroup.events": "populated 0\n", "cpu.stat": "usage_usec 93\nuser_usec 0\n"}, true},
		{"in use", map[string]string{"cgroup.procs": "7\n", "cgroup.events": "populated 1\n", "cpu.stat": "usage_usec 0\n"}, true},
		{"last process exiting", map[string]string{"cgroup.procs": "", "cgroup.events": "populated 1\n", "cpu.stat": "usage_usec 0\n"}, true},
		{"child cgroup in use", map[string]string{"sub/cgroup.procs": "7\n", "cpu.stat": "usage_usec 0\n"}, true},
		{"without figures", map[string]string{"cgroup.procs": "", "cgroup.events": "populated 0\n"}, true},
	} {
		dir := t.TempDir()
		for name, text := range c.files {
			path := filepath.Join(dir, "task", name)
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := (&Manager{unified: dir}).Group("task").WasUsed(); got != c.want {
			t.Errorf("%s: used %v, want %v", c.name, got, c.want)
		}
	}
}
