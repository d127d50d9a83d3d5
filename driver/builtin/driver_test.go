//go:build linux

package builtin

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"github.com/cluster/cluster/driver/container"
	"io"
	"log"
	"maps"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	engine "github.com/moby/moby/api/types/container"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/driver/rawexec"
	"github.com/cluster/cluster/internal/testhost"
)

// recordingProcesses is a rawexec.Processes that records the processes it is asked to start.
type recordingProcesses struct {
	rawexec.Processes
	started []rawexec.Process
}

func (r *recordingProcesses) Start(_ context.Context, p rawexec.Process) error {
	r.started = append(r.started, p)
	return nil
}

func (p *recordingProcesses) List(context.Context) ([]rawexec.Status, error) { return nil, nil }

// pushTestImage pushes an image to a loopback registry and returns its name.
func pushTestImage(t *testing.T) string {
	t.Helper()
	testhost.NeedsRoot(t)
	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	t.Cleanup(server.Close)
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, program := range []string{"run", "bin/x"} {
		w.WriteHeader(&tar.Header{Name: program, Mode: 0o755, Typeflag: tar.TypeReg})
	}
	w.Close()
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil })
	var i v1.Image
	if err == nil {
		i, err = mutate.AppendLayers(empty.Image, layer)
	}
	if err == nil {
		i, err = mutate.Config(i, v1.Config{User: "app", Entrypoint: []string{"/run"}, Cmd: []string{"it"}, Env: []string{"FROM=image", "BOTH=image"}, WorkingDir: "/srv",
			Volumes: map[string]struct{}{"/data": {}, "relative": {}, "/bin/x": {}}, StopSignal: "SIGINT", Healthcheck: &v1.HealthConfig{Test: []string{"CMD-SHELL", "ask it"}, Retries: 2, StartPeriod: time.Minute}})
	}
	text := strings.TrimPrefix(server.URL, "http://") + "/app:1"
	ref, bad := name.ParseReference(text)
	if err = errors.Join(err, bad); err == nil {
		err = remote.Write(ref, i)
	}
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// TestOptions checks the process or the error that each option produces.
func TestOptions(t *testing.T) {
	image := pushTestImage(t)
	options, _, err := docker.DecodeOptions(map[string]any{"allow_privileged": true, "allow_caps": []any{"all"}, "volumes": map[string]any{"enabled": true}})
	if err != nil {
		t.Fatal(err)
	}
	processes := &recordingProcesses{}
	d, err := New(Config{Docker: docker.Config{Options: options, Dir: t.TempDir(), CoreMHz: 1000}, Processes: processes})
	if err != nil {
		t.Fatal(err)
	}
	run := func(t *testing.T, config map[string]any, change func(*driver.Task)) (rawexec.Process, driver.Task, error) {
		t.Helper()
		task := drivertest.Task(t, "web")
		task.Env = map[string]string{"BOTH": "task"}
		task.Config = map[string]any{"image": image}
		maps.Copy(task.Config, config)
		if change != nil {
			change(&task)
		}
		processes.started = nil
		if err := d.Start(t.Context(), task, nil); err != nil {
			return rawexec.Process{}, task, err
		}
		return processes.started[0], task, nil
	}
	p, task, err := run(t, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	if p.ID != task.ID || p.Command != "/run" || !slices.Equal(p.Args, []string{"it"}) || p.Dir != "/srv" || p.User != "app" || p.CPUShares != 500 || p.MemoryLimit != 128<<20 ||
		!slices.Contains(p.Env, "FROM=image") || !slices.Contains(p.Env, "BOTH=task") || !slices.Contains(p.Env, "PATH="+defaultPath) {
		t.Errorf("process without options = %+v, want the image's defaults and the task's limits", p)
	}
	if len(p.Box.Layers) != 1 || slices.Contains(p.Box.Capabilities, "NET_ADMIN") || !slices.Contains(p.Box.Capabilities, "CHOWN") || p.Network.Hostname == "" {
		t.Errorf("container spec: %+v, want one layer, the default capabilities and a host name", p.Box)
	}
	if found, ok := d.images.Held(task.ID); !ok || found.Config.StopSignal != "SIGINT" {
		t.Error("the task's image is not held")
	}
	check, grace := d.HealthCheck(task.ID, "docker", task.Config)
	if grace != time.Minute || check == nil || check.Command != "/bin/sh" || !slices.Equal(check.Args, []string{"-c", "ask it"}) || check.FailuresBeforeCritical != 2 || check.Interval != 30*time.Second {
		t.Errorf("health check = %+v, want the image's", check)
	}
	task.Config["healthchecks"] = map[string]any{"disable": true}
	if check, _ := d.HealthCheck(task.ID, "docker", task.Config); check != nil {
		t.Errorf("health check = %+v, want none when disabled", check)
	}
	for _, c := range []struct {
		option string
		value  any
		want   string // substring of the process as JSON, or of the error
	}{
		{"command", "sh", `"Command":"/run","Args":["sh"]`},
		{"args", []any{"a", "b"}, `"Command":"/run","Args":["a","b"]`},
		{"entrypoint", []any{"/bin/x"}, `"Command":"/bin/x","Args":[]`},
		{"entrypoint", []any{"/none"}, `cannot run command "/none": no such file`},
		{"entrypoint", []any{"none"}, `cannot run command "none": not found in PATH`},
		{"work_dir", "/w", `"Dir":"/w"`},
		{"hostname", "me", `"Hostname":"me"`},
		{"network_mode", "none", `"Offline":true`},
		{"network_mode", "other", `option "network_mode": "other" is a Docker network, and this node has no Docker Engine: use network { mode = "bridge" }`},
		{"extra_hosts", []any{"db:10.0.0.1"}, `"Target":"/etc/hosts"`},
		{"volumes", []any{"/etc:/host:ro,rslave"}, `{"Source":"/etc","Target":"/host","ReadOnly":true,"Propagation":"host-to-task"}`},
		{"mount", []any{map[string]any{"type": "tmpfs", "target": "/t", "tmpfs_options": []any{map[string]any{"size": 1000.0}}}}, `"Target":"/t","Tmpfs":{"Size":1000}`},
		{"mount", []any{map[string]any{"type": "tmpfs", "target": "/t", "tmpfs_options": []any{map[string]any{"uid": 5.0, "gid": 6.0}}}}, `"Tmpfs":{"UID":5,"GID":6}`},
		{"mount", []any{map[string]any{"type": "volume", "target": "/v", "source": "data"}}, `/volumes/data","Target":"/v","Fill":true`},
		{"mount", []any{map[string]any{"type": "volume", "target": "/v", "source": "../data"}}, `"../data" is not a valid volume name`},
		{"devices", []any{map[string]any{"host_path": "/dev/null", "container_path": "/dev/x"}}, `{"Source":"/dev/null","Target":"/dev/x"}`},
		{"devices", []any{map[string]any{"host_path": "/dev/null", "cgroup_permissions": "r"}}, `{"Source":"/dev/null","Target":"/dev/null","Access":"r"}`},
		{"privileged", true, `"Seccomp":"unconfined","Unmasked":true,"AllDevices":true`},
		{"cap_add", []any{"net_admin"}, `"NET_ADMIN"`},
		{"security_opt", []any{"no-new-privileges"}, `"Locked":true`},
		{"security_opt", []any{"writable-cgroups=true"}, `"writable-cgroups=true" requires Docker Engine`},
		{"security_opt", []any{`seccomp={"a":1}`}, `"Seccomp":"{\"a\":1}"`},
		{"volumes", []any{"/etc:/host:noexec,nosuid,nodev"}, `{"Source":"/etc","Target":"/host","NoExec":true,"NoSuid":true,"NoDev":true}`},
		{"logging", map[string]any{"type": "none"}, `"Stdout":{"Dir":"","Name":""`},
		{"cpu_hard_limit", true, `"CPUHardLimit":50`},
		{"memory_hard_limit", 256.0, `"MemoryLimit":268435456,"MemoryLow":134217728`},
		{"memory_hard_limit", -1.0, `"MemoryLimit":0,"MemoryLow":134217728`},
		{"cpu_limit", 1.5, `"CPUHardLimit":150`},
		{"cpu_limit", 0.019, `"CPUQuota":1900,"CPUPeriod":100000`},
		{"pids_limit", 50.0, `"PidsLimit":50`},
		{"shm_size", 1000000.0, `"ShmSize":1000000`},
		{"oom_score_adj", 5.0, `"OOMScoreAdj":5`},
		{"ulimit", map[string]any{"nofile": "10:20"}, `"Ulimits":{"nofile":{"Soft":10,"Hard":20}}`},
		{"sysctl", map[string]any{"net.core.somaxconn": "100"}, `"Sysctls":{"net.core.somaxconn":"100"}`},
		{"storage_opt", map[string]any{"size": "1G"}, `option "storage_opt"`},
		{"pid_mode", "host", `"MachinePIDs":true`},
		{"ipc_mode", "host", `"MachineIPC":true`},
		{"ipc_mode", "container:x", `option "ipc_mode"`},
		{"cgroupns", "host", `"MachineCgroups":true`},
		{"readonly_rootfs", true, `"Target":"/data","Fill":true`},
		{"readonly_rootfs", false, `"Links":{"/etc/mtab":"/proc/mounts"},"Volumes":["/bin/x","/data","/relative"]`},
		{"volumes", []any{"local:/data"}, `"Volumes":["/bin/x","/relative"]`},
		{"init", true, `"Init":true`},
		{"tty", true, `"Terminal":true`},
		{"tty", true, `"TERM=xterm"`},
		{"interactive", true, `"Input":true`},
		{"runtime", "nvidia", `option "runtime": "nvidia" requires Docker Engine`},
		{"group_add", []any{"disk"}, `"Groups":["disk"]`},
		{"no_such", "x", `"no_such"`},
	} {
		t.Run(fmt.Sprintf("%s=%v", c.option, c.value), func(t *testing.T) {
			p, _, err := run(t, map[string]any{c.option: c.value}, nil)
			text, _ := json.Marshal(p)
			if err != nil {
				text = []byte(err.Error())
				if !errors.Is(err, driver.ErrInvalid) {
					t.Errorf("error = %v, want ErrInvalid", err)
				}
			}
			if !strings.Contains(string(text), c.want) {
				t.Errorf("%s\nwant %s", text, c.want)
			}
		})
	}
	if p, _, err := run(t, map[string]any{"readonly_rootfs": true}, nil); err != nil || slices.ContainsFunc(p.Mounts, func(m container.Mount) bool { return m.Target == "/bin/x" }) {
		t.Errorf("a directory is mounted on an image volume that is a file: %v, %v", p.Mounts, err)
	}
	if p, _, err := run(t, map[string]any{"cap_drop": []any{"all"}}, nil); err != nil || len(p.Box.Capabilities) > 0 {
		t.Errorf("with cap_drop all: %v, %v; want no capabilities", p.Box, err)
	}
	if _, _, err := run(t, map[string]any{"volume_driver": "nfs", "volumes": []any{"data:/data"}}, nil); !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), "declare it as a host_volume") {
		t.Errorf("volume driver: error = %v, want ErrInvalid with a remedy", err)
	}
	p, task, err = run(t, nil, func(task *driver.Task) {
		hosts := filepath.Join(t.TempDir(), "hosts")
		if err := os.WriteFile(hosts, []byte("127.0.0.1 localhost\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		task.Network = driver.Network{Namespace: "/run/x", Hostname: "shared", Hosts: hosts, Resolv: hosts}
	})
	if err != nil || p.Network != (driver.Network{Namespace: "/run/x", Hostname: "shared"}) {
		t.Errorf("network = %+v, %v; want the allocation's", p.Network, err)
	}
	if err := d.images.Release(task.ID); err != nil {
		t.Error(err)
	}
}

// cancelingProcesses starts the process, but cancels the caller's context before it responds.
type cancelingProcesses struct {
	recordingProcesses
	cancel context.CancelFunc
}

func (c *cancelingProcesses) Start(ctx context.Context, p rawexec.Process) error {
	c.started = append(c.started, p)
	c.cancel()
	return ctx.Err()
}

func (c *cancelingProcesses) List(context.Context) (all []rawexec.Status, err error) {
	for _, p := range c.started {
		all = append(all, rawexec.Status{ID: p.ID})
	}
	return all, nil
}

// TestCanceledStartKeepsImageHeld stops an agent while the supervisor starts a container, which the
// next agent then finds.
func TestCanceledStartKeepsImageHeld(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	task, dir := drivertest.Task(t, "web"), t.TempDir()
	task.Config = map[string]any{"image": pushTestImage(t)}
	processes := &cancelingProcesses{cancel: cancel}
	for _, ctx := range []context.Context{ctx, t.Context()} {
		d, err := New(Config{Docker: docker.Config{Dir: dir, CoreMHz: 1000}, Processes: processes})
		if err != nil {
			t.Fatal(err)
		}
		if err := d.Start(ctx, task, nil); !errors.Is(err, ctx.Err()) {
			t.Fatal(err)
		}
		if found, ok := d.images.Held(task.ID); !ok || found.Config.StopSignal != "SIGINT" {
			t.Error("the container may be running, but its image is not held")
		}
	}
	if len(processes.started) != 1 {
		t.Errorf("the task started %d times, want once", len(processes.started))
	}
}

// emptyProcesses knows no process, like a supervisor whose journal was lost.
type emptyProcesses struct{ recordingProcesses }

func (*emptyProcesses) Kill(context.Context, string) error   { return driver.ErrUnknown }
func (*emptyProcesses) Forget(context.Context, string) error { return nil }

func TestDestroyRemovesLayerThatSupervisorDoesNotKnow(t *testing.T) {
	d, err := New(Config{Docker: docker.Config{Dir: t.TempDir(), CoreMHz: 1000}, Processes: &emptyProcesses{}})
	if err != nil {
		t.Fatal(err)
	}
	const lost, other = "alloc/web/1", "alloc/web/2"
	for _, id := range []string{lost, other} {
		if err := os.MkdirAll(filepath.Join(d.Scratch(id), "upper"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.Destroy(t.Context(), lost); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(d.Scratch(lost)); err == nil {
		t.Error("the writable layer remains")
	}
	if _, err := os.Stat(d.Scratch(other)); err != nil {
		t.Errorf("the layer of another attempt is gone: %v", err)
	}
}

func TestDefaultHostNameIsNotANumber(t *testing.T) {
	task := driver.Task{AllocID: cluster.ID{0x52, 0x53, 0x90, 0x74}}
	c := docker.Container{Config: new(engine.Config), Host: new(engine.HostConfig)}
	if got := containerHostname(task, c, false); got != "a52539074" {
		t.Errorf("host name = %q, want a52539074", got)
	}
}
