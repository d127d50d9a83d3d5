package jail

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/container"
	"github.com/cluster/cluster/driver/rawexec"
)

// TestQemuArgs checks that values from the job cannot inject QEMU options.
func TestQemuArgs(t *testing.T) {
	own := t.TempDir()
	image := filepath.Join(own, "local", "a,b.img")
	if err := os.MkdirAll(filepath.Dir(image), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(image, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	task := driver.Task{
		Name: "vm", LocalDir: filepath.Join(own, "local"), Resources: cluster.Resources{MemoryMB: 64},
		Ports: []cluster.AllocatedPort{{Label: "ssh", Value: 20022, To: 2022, HostIP: "127.0.0.1"}, {Label: "far", Value: 20023, HostIP: "::1"}},
	}
	buildArgs := func(change func(*qemuConfig, *driver.Task)) (string, error) {
		c, task := defaultQemu(), task
		c.ImagePath = "a,b.img"
		if change != nil {
			change(&c, &task)
		}
		p := rawexec.Process{Box: &container.Spec{Root: own}, MemoryLimit: 64 << 20}
		err := c.configureProcess(task, &p, []string{own, filepath.Join(own, "missing")})
		if len(p.Mounts) != 1 || p.Mounts[0].Source != own {
			t.Errorf("unexpected mounts %+v", p.Mounts)
		}
		if err == nil && p.MemoryLimit != 64<<20+emulatorOverhead {
			t.Errorf("memory limit = %d, want 64 MiB and the emulator's overhead", p.MemoryLimit)
		}
		return strings.Join(p.Args, " "), err
	}
	const usual = "-name vm -machine type=pc,accel=tcg -m 64M -drive file=/local/a,,b.img,if=ide -nographic -monitor none"
	if got, err := buildArgs(nil); err != nil || got != usual {
		t.Errorf("got %s, %v; want %s", got, err, usual)
	}
	ssh := map[string]string{"ssh": "22"}
	for _, c := range []struct {
		want   string
		change func(*qemuConfig, *driver.Task)
	}{
		{",hostfwd=tcp:127.0.0.1:20022-:22,hostfwd=udp:127.0.0.1:20022-:22 ", func(c *qemuConfig, _ *driver.Task) { c.PortMap = ssh }},
		{",hostfwd=tcp::2022-:22,", func(c *qemuConfig, t *driver.Task) { c.PortMap, t.Network.Namespace = ssh, "/net" }},
		{"type=pc,,x=y,accel=tcg", func(c *qemuConfig, _ *driver.Task) { c.MachineType = "pc,x=y" }},
		{"name=org.qemu.guest_agent.0 -smp 2", func(c *qemuConfig, _ *driver.Task) { c.GuestAgent, c.Args = true, []string{"-smp", "2"} }},
		{"b.img is not visible", func(c *qemuConfig, _ *driver.Task) { c.ImagePath = "b.img" }},
		{`no port "http"`, func(c *qemuConfig, _ *driver.Task) { c.PortMap = map[string]string{"http": "80"} }},
		{"only on IPv4 addresses", func(c *qemuConfig, _ *driver.Task) { c.PortMap = map[string]string{"far": "80"} }},
	} {
		got, err := buildArgs(c.change)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("got %s\nwant it to contain %s", got, c.want)
		}
	}
}

func TestQemuAllowlists(t *testing.T) {
	requested := defaultQemu()
	requested.Args = []string{"-smp", "2"}
	for _, c := range []struct {
		options Options
		want    string
	}{
		{Options{}, ""},
		{Options{ArgsAllowlist: []string{"-smp"}, EmulatorsAllowlist: []string{requested.Emulator}}, ""},
		{Options{ArgsAllowlist: []string{"-cpu"}}, `"-smp" is not allowed`},
		{Options{EmulatorsAllowlist: []string{"qemu-system-arm"}}, `"qemu-system-x86_64" is not allowed`},
	} {
		if err := c.options.checkQemuAllowlists(&requested); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v, want %q", c.options, err, c.want)
		}
	}
	if got := parseQemuVersion("QEMU emulator version 7.2.22 (Debian 1:7.2+dfsg-7)\nCopyright"); got.version != "7.2.22" || !slices.Contains(Names, Qemu) {
		t.Errorf("got %+v, want version 7.2.22", got)
	}
}

// fakeContainerRunner claims to support containers, and does nothing else.
type fakeContainerRunner struct{ rawexec.Processes }

func (fakeContainerRunner) Boxes() error { return nil }

// TestAllowedEmulatorRunsHostBinary checks that a task cannot substitute its own binary, by name or
// through PATH.
func TestAllowedEmulatorRunsHostBinary(t *testing.T) {
	const emulator = "env" // present on every host
	own := t.TempDir()
	task := driver.Task{Name: "vm", LocalDir: filepath.Join(own, "local"), Env: map[string]string{"PATH": "/local", "LD_PRELOAD": "/local/a.so"},
		Config: map[string]any{"emulator": emulator, "image_path": "disk.img"}}
	if err := os.Mkdir(task.LocalDir, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{emulator, "disk.img"} {
		if err := os.WriteFile(filepath.Join(task.LocalDir, name), nil, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	d := New(Config{Name: Qemu, Processes: fakeContainerRunner{}})
	if p, err := d.buildProcess(t.Context(), task); err != nil || p.Command != "/local/"+emulator {
		t.Errorf("without an allow list: %s, %v; want the task's own binary", p.Command, err)
	}
	d.config.Options.EmulatorsAllowlist = []string{emulator, "no-such-program"}
	p, err := d.buildProcess(t.Context(), task)
	if err != nil || !strings.HasSuffix(p.Command, "/bin/"+emulator) || !slices.Equal(p.Env, []string{"PATH=" + defaultPath}) {
		t.Errorf("got %s with %q, %v; want the host's binary and only PATH", p.Command, p.Env, err)
	}
	task.Volumes = []driver.Volume{{Target: "/usr/bin"}}
	if _, err := d.buildProcess(t.Context(), task); err == nil || !strings.Contains(err.Error(), "mount it elsewhere") {
		t.Errorf("a volume over the host's binaries: %v, want \"mount it elsewhere\"", err)
	}
	task.Volumes, task.Config["emulator"] = nil, "no-such-program"
	if _, err := d.buildProcess(t.Context(), task); err == nil || !strings.Contains(err.Error(), "install it there") {
		t.Errorf("an emulator that the host lacks: %v, want \"install it there\"", err)
	}
}
