package jail

import (
	"context"
	"errors"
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

func TestCheckTask(t *testing.T) {
	for _, c := range []struct {
		driver string
		config map[string]any
		want   string // "" means no error
	}{
		{Exec, map[string]any{"command": "sleep", "args": []any{"infinity"}}, ""},
		{Exec, map[string]any{"args": []any{"infinity"}}, `"command" is required`},
		{Exec, map[string]any{"command": "a", "comand": "b"}, `unknown option "comand"`},
		{Exec, map[string]any{"command": "a", "pid_mode": "hots"}, `"pid_mode" must be "private" or "host", not "hots"`},
		{Exec, map[string]any{"command": "a", "pid_mode": "${meta.pids}"}, ""},
		{Exec, map[string]any{"command": "a", "cap_add": []any{"net_admn"}}, `unknown capability "NET_ADMN"`},
		{Exec, map[string]any{"command": "a", "work_dir": "local"}, `"work_dir" must be an absolute path`},
		{Java, map[string]any{"jar_path": "local/app.jar", "jvm_options": []any{"-Xmx64m"}}, ""},
		{Java, map[string]any{"class": "Hello", "class_path": "${NOMAD_TASK_DIR}"}, ""},
		{Java, map[string]any{}, "one JAR or one class"},
		{Java, map[string]any{"jar_path": "a.jar", "class": "A"}, "one JAR or one class"},
		{Exec2, map[string]any{"command": "cat", "unveil": []any{"r:/proc", "rwc:/dev/shm"}}, ""},
		{Exec2, map[string]any{"command": "cat", "unveil": []any{"/srv"}}, `entries such as "r:/srv/models"`},
		{Exec2, map[string]any{"command": "cat", "unveil": []any{"rw:/"}}, `entries such as "r:/srv/models"`},
		{Exec2, map[string]any{"command": "cat", "unveil": []any{"r:/tmp/in"}}, "has no effect"},
		{Qemu, map[string]any{"image_path": "local/disk.img", "port_map": map[string]any{"ssh": 22}, "accelerator": "${meta.accelerator}"}, ""},
		{Qemu, map[string]any{}, `"image_path" is required`},
		{Qemu, map[string]any{"image_path": "a", "accelerator": "kwm"}, `"accelerator" must be one of tcg, kvm, not "kwm"`},
		{Qemu, map[string]any{"image_path": "a", "port_map": map[string]any{"ssh": "none"}}, `ssh: "none" is not a valid port`},
	} {
		var got []string
		for _, fault := range CheckTask(nil, &cluster.Task{Driver: c.driver, Config: c.config}) {
			got = append(got, fault.Text)
		}
		if have := strings.Join(got, "; "); c.want == "" && have != "" || !strings.Contains(have, c.want) {
			t.Errorf("%s %v: %q, want %q", c.driver, c.config, have, c.want)
		}
	}
}

func TestJavaArgsAndVersion(t *testing.T) {
	p, err := parseConfig(Java, func(into any) error {
		return driver.DecodeTask(driver.Task{Config: map[string]any{"class": "Hello", "class_path": "/local", "jvm_options": []any{"-Xmx64m"}, "args": []any{"x"}}}, into)
	})
	if got := strings.Join(p.Args, " "); err != nil || got != "-Xmx64m -cp /local Hello x" {
		t.Errorf("got %q %v, want -Xmx64m -cp /local Hello x", got, err)
	}
	got := parseJavaVersion("Picked up _JAVA_OPTIONS: -Xmx1g\nopenjdk version \"17.0.13\" 2024-10-15\nOpenJDK Runtime Environment (build 17.0.13+11)\nOpenJDK 64-Bit Server VM (build 17.0.13+11, mixed mode)\n")
	if got.version != "17.0.13" || !strings.HasPrefix(got.runtime, "OpenJDK Runtime") || !strings.HasPrefix(got.vm, "OpenJDK 64-Bit") {
		t.Errorf("got %+v, want OpenJDK 17.0.13", got)
	}
}

// TestResolveCommand checks the search order: local directory, task directory, PATH.
func TestResolveCommand(t *testing.T) {
	task := driver.Task{LocalDir: filepath.Join(t.TempDir(), "local")}
	if err := os.MkdirAll(filepath.Join(task.LocalDir, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"run.sh", "bin/tool", "../own"} {
		if err := os.WriteFile(filepath.Join(task.LocalDir, name), nil, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for command, want := range map[string]string{
		"run.sh": "/local/run.sh", "local/run.sh": "/local/run.sh", "bin/tool": "/local/bin/tool", "own": "/own", "python3": "python3", "/bin/sh": "/bin/sh", "bin": "bin",
		"../../etc/passwd": "../../etc/passwd",
	} {
		if got := resolveCommand(task, command); got != want {
			t.Errorf("%s: %s, want %s", command, got, want)
		}
	}
}

func TestUnveilMounts(t *testing.T) {
	const dir = "/etc" // not under /tmp, which is private to each task
	o := Options{UnveilPaths: []string{"r:" + dir}}
	got, err := o.hostMounts(Exec2, []string{"rwxc:" + dir, "r:/proc", "rx:/local"})
	want := []container.Mount{{Source: dir, Target: dir, ReadOnly: true}, {Source: dir, Target: dir}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v %v, want %+v", got, err, want)
	}
	if _, err := o.hostMounts(Exec2, []string{"r:" + dir + "/missing"}); err == nil || !strings.Contains(err.Error(), "does not exist on this node") {
		t.Error(err)
	}
	if all, err := o.hostMounts(Exec, nil); err != nil || !slices.ContainsFunc(all, func(m container.Mount) bool { return m.Target == "/usr" && m.ReadOnly }) {
		t.Errorf("got %+v %v, want /usr read-only", all, err)
	}
}

// TestInvisibleCommandIsRejected covers commands outside the task's mounts.
func TestInvisibleCommandIsRejected(t *testing.T) {
	task := driver.Task{Name: "web", Volumes: []driver.Volume{{Target: "/tools"}}}
	const elsewhere, nowhere = "mount its directory as a volume", "not found in the task's PATH"
	for command, want := range map[string]string{
		"/usr/bin/env": "", "/tools/x": "", "sh": "", "/home/me/x": elsewhere, "/usrx/y": elsewhere, "/usr/../home/x": elsewhere, "no-such-program": nowhere,
	} {
		p := rawexec.Process{Command: command, Mounts: []container.Mount{{Source: "/usr", Target: "/usr"}}, Box: &container.Spec{Root: t.TempDir()}}
		if err := checkCommandVisible(task, p); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", command, err, want)
		}
	}
}

// containerHost is a rawexec.Processes that records the last process, and whose containers may fail.
type containerHost struct {
	rawexec.Processes
	trialErr error
	started  rawexec.Process
}

func (*containerHost) Boxes() error                 { return nil }
func (h *containerHost) CheckContainerStart() error { return h.trialErr }

func (h *containerHost) Start(_ context.Context, p rawexec.Process) error {
	h.started = p
	return nil
}

func TestDriverIsUnhealthyIfContainersDoNotStart(t *testing.T) {
	d := New(Config{Name: Exec, Processes: &containerHost{trialErr: errors.New("mount /proc")}})
	if state := d.Fingerprint(t.Context()); !state.Detected || state.Healthy || state.HealthDescription != "mount /proc" {
		t.Errorf("got %+v, want an unhealthy driver with the cause", state)
	}
}

func TestAddedCapabilitiesAreAmbient(t *testing.T) {
	for denied, want := range map[string]string{"": "NET_BIND_SERVICE SETUID", "0": "NET_BIND_SERVICE"} {
		host, options, notices := new(containerHost), DefaultOptions(), ""
		options.DeniedUIDs = denied
		task := driver.Task{Name: "web", User: "nobody", LocalDir: filepath.Join(t.TempDir(), "local"), Config: map[string]any{"command": "/bin/sh", "cap_add": []any{"net_bind_service", "setuid"}}}
		if err := New(Config{Name: Exec, Options: options, Processes: host}).Start(t.Context(), task, func(text string) { notices += text }); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(host.started.Box.Ambient, " "); got != want || strings.Contains(notices, "SETUID") != (denied != "") {
			t.Errorf("with denied UIDs %q: %q, want %q; notices: %q", denied, got, want, notices)
		}
	}
}
