package container

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cluster/cluster/internal/testhost"
)

// buildTestProbe builds the binary that tests run in containers. It is static, because they contain
// nothing else.
var buildTestProbe = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "testprobe")
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "testprobe")
	if err := testhost.Build("github.com/cluster/cluster/driver/container/testprobe", path); err != nil {
		return "", err
	}
	return path, nil
})

func TestMain(m *testing.M) {
	status := m.Run()
	if path, err := buildTestProbe(); err == nil && path != "" {
		os.RemoveAll(filepath.Dir(path))
	}
	os.Exit(status)
}

// newLayer creates an image layer with the test probe and the given files.
func newLayer(t *testing.T, files map[string]string) string {
	t.Helper()
	testhost.NeedsNamespaces(t)
	program, err := buildTestProbe()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Link(program, filepath.Join(dir, "bin/testprobe")); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if target, isLink := strings.CutPrefix(text, "->"); isLink {
			err = os.Symlink(target, path)
		} else {
			err = os.WriteFile(path, []byte(text), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// runContainer runs a program in a container and returns its output and exit status. If root is not
// "", the container is started from a chroot to that directory.
func runContainer(t *testing.T, root string, v Isolation, p Program) (string, syscall.WaitStatus, error) {
	t.Helper()
	pid, out, err := startContainer(t, root, func(attr *syscall.ProcAttr) (*Launcher, error) { return v.CreateContainer(p, attr) })
	defer out.Close()
	text, _ := io.ReadAll(out)
	return string(text), waitProcess(pid), err
}

// startContainer forks the process that enter prepares. It returns the PID, if the fork succeeded,
// and the output, which the caller must close.
func startContainer(t *testing.T, root string, enter func(*syscall.ProcAttr) (*Launcher, error)) (pid int, out *os.File, err error) {
	t.Helper()
	out, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	OnLockedThread(func() {
		if root != "" {
			var unchanged func() error
			if unchanged, err = chroot(root); err != nil {
				return
			}
			defer func() { err = errors.Join(err, unchanged()) }()
		}
		attr := &syscall.ProcAttr{Files: []uintptr{w.Fd(), w.Fd(), w.Fd()}, Sys: &syscall.SysProcAttr{Setsid: true}}
		var e *Launcher
		if e, err = enter(attr); err != nil {
			return
		}
		defer e.Close()
		if pid, err = syscall.ForkExec(e.Path, []string{"box"}, attr); err == nil {
			err = e.WaitStarted()
		}
	})
	return pid, out, err
}

func waitProcess(pid int) (status syscall.WaitStatus) {
	if pid > 0 {
		syscall.Wait4(pid, &status, 0, nil)
	}
	return status
}

// runProbe runs test probe commands in a container and returns the result of each.
func runProbe(t *testing.T, root string, v Isolation, words string) map[string]string {
	t.Helper()
	out, status, err := runContainer(t, root, v, Program{Command: "testprobe", Args: strings.Fields(words)})
	if err != nil || status != 0 {
		t.Fatalf("%v, %v: %s; want exit status 0", err, status, out)
	}
	results := map[string]string{}
	for line := range strings.Lines(out) {
		did, what, _ := strings.Cut(strings.TrimSpace(line), ": ")
		results[did] = what
	}
	return results
}

func newContainer(t *testing.T, files map[string]string) Isolation {
	return Isolation{Box: &Spec{Layers: []string{newLayer(t, files)}, Scratch: filepath.Join(t.TempDir(), "box"), Capabilities: DefaultCapabilities()}}
}

func TestContainerIsolation(t *testing.T) {
	t.Run("machine", func(t *testing.T) { testIsolation(t, "") })
	t.Run("chroot", func(t *testing.T) { testIsolation(t, t.TempDir()) })
	t.Run("chroot to a disk", func(t *testing.T) { testIsolation(t, filepath.Join(t.TempDir(), "disk")) })
}

func testIsolation(t *testing.T, root string) {
	v := newContainer(t, nil)
	outside := "signal " + strconv.Itoa(os.Getpid())
	results := runProbe(t, root, v, strings.Join([]string{
		"see", "self", outside, "mount tmpfs /mnt", "bind / /bin", "remount /proc/sys", "unmount /proc", "device /sda 8 0", "device /dev/sda 8 0", "unshare", "gain", "trace 1", "connect",
		"name x", "time", "reboot", "module", "chmod /dev/null", "write /proc/sys/kernel/panic 1", "write /sys/kernel/mm/ksm/run 1", "list /sys/firmware",
		"list /", "list /dev", "link /proc/1/root", "write /dev/null x", "write /new x", "read /new",
	}, " , "))
	for did, want := range map[string]string{
		"see":                            "1",
		"self":                           "Uid=0,0,0,0 Gid=0,0,0,0 Groups=0 CapInh=0000000000000000 CapPrm=00000000a80425fb CapEff=00000000a80425fb CapBnd=00000000a80425fb CapAmb=0000000000000000 NoNewPrivs=0 Seccomp=2",
		outside:                          "no such process",
		"mount tmpfs /mnt":               "operation not permitted",
		"bind / /bin":                    "operation not permitted",
		"remount /proc/sys":              "operation not permitted",
		"unmount /proc":                  "operation not permitted",
		"device /sda 8 0":                "permission denied",
		"device /dev/sda 8 0":            "permission denied",
		"unshare":                        "operation not permitted",
		"gain":                           "operation not permitted",
		"connect":                        "operation not permitted",
		"name x":                         "operation not permitted",
		"time":                           "operation not permitted",
		"reboot":                         "operation not permitted",
		"module":                         "operation not permitted",
		"chmod /dev/null":                "chmod /dev/null: read-only file system",
		"write /proc/sys/kernel/panic 1": "open /proc/sys/kernel/panic: read-only file system",
		"write /sys/kernel/mm/ksm/run 1": "open /sys/kernel/mm/ksm/run: read-only file system",
		"list /sys/firmware":             "",
		"list /":                         "bin dev proc sda sys",
		"list /dev":                      "fd full mqueue null ptmx pts random sda shm stderr stdin stdout tty urandom zero",
		"write /dev/null x":              "done",
		"write /new x":                   "done",
		"read /new":                      "x",
	} {
		if results[did] != want {
			t.Errorf("%s: got %q, want %q", did, results[did], want)
		}
	}
	// These files may not exist on the host.
	for _, file := range []string{"/proc/sysrq-trigger", "/proc/kcore", "/proc/keys"} {
		if _, err := os.Stat(file); err == nil {
			if got := runProbe(t, root, v, "read "+file)["read "+file]; got != "" && !strings.Contains(got, "denied") && !strings.Contains(got, "error") {
				t.Errorf("reading %s gave %q, want it masked", file, got)
			}
		}
	}
	if entries, _ := os.ReadDir(v.Box.Layers[0]); len(entries) != 1 {
		t.Errorf("the image layer was modified: %v", entries)
	}
	mounts, _ := os.ReadFile("/proc/self/mountinfo")
	if strings.Contains(string(mounts), v.Box.Scratch) {
		t.Error("the host sees the container's mounts")
	}
}

func TestContainerSettings(t *testing.T) {
	data, empty, kept := t.TempDir(), t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(data, "there"), []byte("volume\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	v := newContainer(t, map[string]string{
		"etc/passwd": "root:x:0:0::/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\n", "etc/group": "root:x:0:\nstaff:x:50:app\nvideo:x:44:\n",
		"data/image": "from the image\n", "link": "->/../../elsewhere", "etc/resolv.conf": "->../run/resolv.conf",
	})
	v.Network = Network{Hostname: "web", Resolv: filepath.Join(data, "there")}
	v.Box.Groups, v.Box.Capabilities, v.Box.Locked, v.Box.ReadOnly, v.Box.Offline, v.Box.Init = []string{"video"}, []string{"NET_BIND_SERVICE"}, true, true, true, true
	v.Box.Sysctls = map[string]string{"net.core.somaxconn": "77", "kernel.msgmax": "9000"}
	v.Box.Ulimits = map[string]Ulimit{"core": {Soft: 5, Hard: 6}}
	v.Box.ShmSize = 1 << 20
	v.Mounts = []Mount{
		{Source: data, Target: "/vol", ReadOnly: true}, {Source: empty, Target: "/data", Fill: true}, {Source: kept, Target: "/link/inner", Unclaimed: true}, {Target: "/tmp", Tmpfs: &Tmpfs{Size: 2 << 20}},
	}
	out, status, err := runContainer(t, "", v, Program{Command: "testprobe", User: "app", Dir: "/made", Env: []string{"A=b"}, Args: strings.Fields(
		`self , env HOME , env A , where , host , read /etc/hostname , read /proc/sys/net/core/somaxconn , read /proc/sys/kernel/msgmax , limit , see , orphan , write /new x ,
		read /vol/there , write /vol/new x , list /data , read /data/image , write /elsewhere/inner/new x , read /etc/resolv.conf , fill /tmp/big 4 , fill /dev/shm/big 4 , exit 9`)})
	if err != nil || status.ExitStatus() != 9 {
		t.Errorf("got %v, %v; want exit status 9", err, status)
	}
	for want := range strings.Lines(`self: Uid=1000,1000,1000,1000 Gid=1001,1001,1001,1001 Groups=44,50,1001 CapInh=0000000000000000 CapPrm=0000000000000000 CapEff=0000000000000000 CapBnd=0000000000000400 CapAmb=0000000000000000 NoNewPrivs=1 Seccomp=2
env HOME: /home/app
env A: b
where: /made
host: web
read /etc/hostname: web
read /proc/sys/net/core/somaxconn: 77
read /proc/sys/kernel/msgmax: 9000
limit: 5 6
see: 1 2
orphan: reaped
write /new x: open /new: read-only file system
read /vol/there: volume
write /vol/new x: open /vol/new: read-only file system
list /data: image
read /data/image: from the image
write /elsewhere/inner/new x: done
read /etc/resolv.conf: volume
fill /tmp/big 4: 2 MB, then write /tmp/big: no space left on device
fill /dev/shm/big 4: 1 MB, then write /dev/shm/big: no space left on device
`) {
		if !strings.Contains(out, want) {
			t.Errorf("want %q in:\n%s", want, out)
		}
	}
	if _, err := os.Stat(filepath.Join(kept, "new")); err != nil {
		t.Errorf("the file was not written to the volume: %v", err)
	}

	open := func() int {
		all, _ := os.ReadDir("/proc/self/fd")
		return len(all)
	}
	before := open()
	for words, want := range map[string]int{"exit 3": 3, "signal 2 TERM , sleep": 128 + 15} {
		v.Box.Scratch = filepath.Join(t.TempDir(), "box")
		if out, status, err := runContainer(t, "", v, Program{Command: "/bin/testprobe", Args: strings.Fields(words)}); err != nil || status.ExitStatus() != want {
			t.Errorf("%s with an init: %v, %v: %s; want status %d", words, err, status, out, want)
		}
	}
	if now := open(); now > before {
		t.Errorf("%d descriptors are left open", now-before)
	}
}

// Each error must say how to fix the problem.
func TestInvalidContainerIsRejected(t *testing.T) {
	const vaxHeader = "\x7fELF\x01\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\x4b\x00" // no host has an emulator for it
	root := newLayer(t, map[string]string{"script": "#!/bin/missing\n", "text": "hello", "etc/passwd": "root:x:0:0::/root:/bin/sh\n",
		"foreign": vaxHeader, "foreign-script": "#! /foreign -e\n"})
	for _, name := range []string{"script", "text", "foreign", "foreign-script"} {
		if err := os.Chmod(filepath.Join(root, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		change  func(*Isolation)
		program Program
		want    string
	}{
		{change: func(v *Isolation) { v.Box.Capabilities = []string{"FLY"} }, want: "FLY"},
		{program: Program{Command: "none"}, want: "not found in the container's PATH (/usr/local/sbin"},
		{program: Program{Command: "/none"}, want: "not found in the container"},
		{program: Program{Command: "/etc"}, want: "is a directory"},
		{program: Program{Command: "/etc/passwd"}, want: "chmod +x"},
		{program: Program{Command: "/script"}, want: "interpreter"},
		{program: Program{Command: "/text"}, want: "not a valid executable for this host"},
		{program: Program{Command: "/foreign"}, want: "it is built for vax"},
		{program: Program{Command: "/foreign-script"}, want: "it is built for vax"},
		{program: Program{Command: "testprobe", User: "app"}, want: `user "app"`},
		{program: Program{Command: "testprobe", User: "0:app"}, want: `group "app"`},
		{change: func(v *Isolation) { v.Box.Sysctls = map[string]string{"kernel.panic": "1"} }, want: "not namespaced"},
		{change: func(v *Isolation) { v.Box.Sysctls = map[string]string{"net.core.somaxconn": "1"} }, want: "use bridge mode"},
		{change: func(v *Isolation) { v.Box.Sysctls = map[string]string{"kernel/shm/../panic": "1"} }, want: "invalid name"},
		{change: func(v *Isolation) { v.Box.Ulimits = map[string]Ulimit{"files": {}} }, want: "nofile"},
		{change: func(v *Isolation) { v.Box.Devices = []Device{{Source: "/dev/missing"}} }, want: "does not exist on this host"},
		{change: func(v *Isolation) { v.Box.Seccomp = "{" }, want: "seccomp profile"},
	} {
		v := Isolation{Box: &Spec{Layers: []string{root}, Scratch: filepath.Join(t.TempDir(), "box")}}
		if c.change != nil {
			c.change(&v)
			c.program.Command = "testprobe"
		}
		_, _, err := runContainer(t, "", v, c.program)
		if err == nil || !strings.Contains(err.Error(), c.want) || !errors.Is(err, ErrUnrunnable) {
			t.Errorf("%+v: %v, want %q", c.program, err, c.want)
		}
	}
}

// A privileged container has the host's devices, capabilities and processes, but its own root and
// mounts.
func TestPrivilegedContainer(t *testing.T) {
	v := newContainer(t, map[string]string{"mnt/hidden": "x"})
	all, err := Capabilities([]string{"ALL"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	b := v.Box
	b.Capabilities, b.AllDevices, b.Unmasked, b.Seccomp, b.MachinePIDs, b.MachineIPC, b.MachineCgroups = all, true, true, Unconfined, true, true, true
	self := "read /proc/" + strconv.Itoa(os.Getpid()) + "/comm"
	results := runProbe(t, "", v, "mount tmpfs /mnt , list /mnt , write /dev/null x , connect , "+self+" , list /")
	comm, _ := os.ReadFile("/proc/self/comm")
	for did, want := range map[string]string{"mount tmpfs /mnt": "done", "list /mnt": "", "write /dev/null x": "done", self: strings.TrimSpace(string(comm)), "list /": "bin dev mnt proc sys"} {
		if results[did] != want {
			t.Errorf("%s: got %q, want %q", did, results[did], want)
		}
	}
	if strings.Contains(results["connect"], "permitted") {
		t.Errorf("without a profile a socket is refused: %s", results["connect"])
	}

	// Add a single device, and use a plain directory as the root.
	dir := newLayer(t, nil)
	v = Isolation{Box: &Spec{Root: dir, Devices: []Device{{Source: "/dev/zero", Target: "/dev/own"}}, Capabilities: DefaultCapabilities()}}
	results = runProbe(t, "", v, "write /dev/own x , device /sda 8 0 , write /stays x , see")
	for did, want := range map[string]string{"write /dev/own x": "done", "device /sda 8 0": "permission denied", "write /stays x": "done", "see": "1"} {
		if results[did] != want {
			t.Errorf("%s: got %q, want %q", did, results[did], want)
		}
	}
	if text, err := os.ReadFile(filepath.Join(dir, "stays")); string(text) != "x" {
		t.Errorf("written file = %q, %v; want it kept", text, err)
	}
}

// TestOverlaySupportCheck checks a supported file system, and overlayfs itself, which is not
// supported.
func TestOverlaySupportCheck(t *testing.T) {
	testhost.NeedsOverlay(t)
	if err := errors.Join(Supported(), MountsSupported(), NetworksSupported()); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := CheckOverlay(filepath.Join(dir, "trial")); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the check left %v, %v; want no files", left, err)
	}
	for _, name := range []string{"lower", "upper", "work", "at"} {
		if err := os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	at := filepath.Join(dir, "at")
	if err := unix.Mount("overlay", at, "overlay", 0, fmt.Sprintf("lowerdir=%[1]s/lower,upperdir=%[1]s/upper,workdir=%[1]s/work", dir)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Unmount(at, unix.MNT_DETACH) })
	if err := CheckOverlay(filepath.Join(at, "trial")); err == nil || !strings.Contains(err.Error(), "use ext4") {
		t.Errorf("on an overlay: error = %v, want advice to use ext4", err)
	}
}

func TestNonRootUserHasAmbientCapabilitiesAndOwnsInit(t *testing.T) {
	v := newContainer(t, nil)
	v.Box.Ambient, v.Box.Init = []string{"NET_BIND_SERVICE", "SYS_ADMIN"}, true // the second is not in the bounding set
	out, status, err := runContainer(t, "", v, Program{Command: "testprobe", User: "1000", Args: strings.Fields("self , write /proc/1/fd/1 logged")})
	if err != nil || status != 0 || !strings.Contains(out, "CapEff=0000000000000400 CapBnd=00000000a80425fb CapAmb=0000000000000400") || !strings.Contains(out, "logged: done") {
		t.Errorf("%v, %v: %s; want the ambient capability and status 0", err, status, out)
	}
}

func TestHealthCheckStartsContainer(t *testing.T) {
	newLayer(t, nil) // skips where containers are unsupported
	if err := CheckStart(); err != nil {
		t.Error(err)
	}
	root := t.TempDir()
	err := tryStart(Spec{Root: root, Ulimits: map[string]Ulimit{"core": {Soft: 2, Hard: 1}}}, func() error { return nil })
	if err == nil || !strings.Contains(err.Error(), "set ulimit core") {
		t.Errorf("with a step that fails in the new process: %v, want an error that names the step", err)
	}
}

func TestPingGroupRangeHasOnlyMappedGroups(t *testing.T) {
	for gidMap, want := range map[string]string{"": "0 2147483647", "0 0 4294967295\n": "0 2147483647", "1000 1000 1\n   0  100000  1000\n": "0 999"} {
		if got := pingGroupRange(gidMap); got != want {
			t.Errorf("%q: %q, want %q", gidMap, got, want)
		}
	}
}
