//go:build linux

package docker

import (
	"encoding/json"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/drivertest"
)

// translate returns the create options for a task. config is JSON without the outer braces.
func translate(t *testing.T, o Options, task driver.Task, config string) (client.ContainerCreateOptions, error) {
	t.Helper()
	task.Config = nil
	if err := json.Unmarshal([]byte("{"+config+"}"), &task.Config); err != nil {
		t.Fatalf("%s: %v", config, err)
	}
	d := newTestDriver(t, Config{Options: o, Dir: t.TempDir(), CoreMHz: 2000})
	c, err := o.decodeTask(task)
	if err != nil {
		return client.ContainerCreateOptions{}, err
	}
	return d.createOptions(task, c, c.Image, func(string) {})
}

func TestContainer(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.Env = map[string]string{"B": "2", "A": "1"}
	task.User = "1000:100"
	task.Ports = []cluster.AllocatedPort{{Label: "http", HostIP: "10.0.0.1", Value: 20001, To: 80}, {Label: "same", Value: 20002}}
	o := DefaultOptions()
	o.ExtraLabels = []string{"job_name", "task*"}
	config := `
		"image": "web:1", "command": "run", "args": ["-p", 80], "entrypoint": ["/init"], "ports": ["http", "same"], "work_dir": "/srv",
		"hostname": "h", "labels": [{"own": "1", "cluster.task": "stolen"}], "network_mode": "net", "cap_add": ["net_raw"], "cap_drop": ["CHOWN"],
		"cpu_hard_limit": true, "memory_hard_limit": 256, "pids_limit": 50, "ulimit": [{"nofile": "100:200", "core": 0}],
		"init": true, "readonly_rootfs": true, "extra_hosts": ["a:1.2.3.4"], "dns_servers": ["1.1.1.1"], "shm_size": 1000,
		"sysctl": {"net.core.somaxconn": 9}, "devices": [{"host_path": "/dev/fuse"}], "group_add": ["video"], "healthchecks": {"disable": true}`
	if _, err := translate(t, o, task, config); err == nil || !strings.Contains(err.Error(), `option "cap_add": net_raw is not allowed on this node`) {
		t.Errorf("capability that the node denies: error = %v, want a refusal", err)
	}
	o.AllowCaps = append(o.AllowCaps, "net_raw")
	got, err := translate(t, o, task, config)
	if err != nil {
		t.Fatal(err)
	}
	if got.Name != "web-"+task.AllocID.String() {
		t.Errorf("name %q, want web-ALLOC_ID", got.Name)
	}
	c, h := got.Config, got.HostConfig
	check := func(what string, got, want any) {
		t.Helper()
		a, _ := json.Marshal(got)
		b, _ := json.Marshal(want)
		if string(a) != string(b) {
			t.Errorf("%s is %s, want %s", what, a, b)
		}
	}
	check("cmd", c.Cmd, []string{"run", "-p", "80"})
	check("entrypoint", c.Entrypoint, []string{"/init"})
	check("env", c.Env, []string{"A=1", "B=2"})
	check("user, directory, name", []string{c.User, c.WorkingDir, c.Hostname, string(h.NetworkMode)}, []string{"1000:100", "/srv", "h", "net"})
	output, _ := json.Marshal(outputLabel{Dir: task.AllocDir, Name: "web", LogConfig: task.LogConfig})
	check("labels", c.Labels, map[string]string{
		"own": "1", labelTask: task.ID, labelAlloc: task.AllocID.String(), labelOutput: string(output),
		labelNode:                      task.NodeID.String(),
		"com.hashicorp.nomad.job_name": "suite", "com.hashicorp.nomad.task_name": "web", "com.hashicorp.nomad.task_group_name": "group",
	})
	check("ports", h.PortBindings, network.PortMap{
		network.MustParsePort("80/tcp"):    {{HostIP: netip.MustParseAddr("10.0.0.1"), HostPort: "20001"}},
		network.MustParsePort("80/udp"):    {{HostIP: netip.MustParseAddr("10.0.0.1"), HostPort: "20001"}},
		network.MustParsePort("20002/tcp"): {{HostPort: "20002"}},
		network.MustParsePort("20002/udp"): {{HostPort: "20002"}},
	})
	check("capabilities", [][]string{h.CapAdd, h.CapDrop}, [][]string{{"NET_RAW"}, {"CHOWN"}})
	pids := int64(50)
	check("limits", h.Resources, container.Resources{
		Memory: 256 << 20, MemoryReservation: 128 << 20, MemorySwap: 256 << 20, CPUShares: 500, CPUPeriod: 100000, CPUQuota: 25000,
		PidsLimit: &pids, Ulimits: []*container.Ulimit{{Name: "core"}, {Name: "nofile", Soft: 100, Hard: 200}},
		Devices: []container.DeviceMapping{{PathOnHost: "/dev/fuse", PathInContainer: "/dev/fuse", CgroupPermissions: "rwm"}},
	})
	check("the rest", []any{*h.Init, h.ReadonlyRootfs, h.ExtraHosts, h.DNS, h.ShmSize, h.Sysctls, h.GroupAdd, c.Healthcheck.Test},
		[]any{true, true, []string{"a:1.2.3.4"}, []string{"1.1.1.1"}, 1000, map[string]string{"net.core.somaxconn": "9"}, []string{"video"}, []string{"NONE"}})
	check("mounts", h.Mounts, []mount.Mount{
		{Type: "bind", Source: task.AllocDir, Target: "/alloc"},
		{Type: "bind", Source: filepath.Join(task.AllocDir, "logs"), Target: "/alloc/logs", ReadOnly: true},
		{Type: "bind", Source: task.LocalDir, Target: "/local"},
		{Type: "bind", Source: task.SecretsDir, Target: "/secrets"},
	})
}

// Group volumes must already exist, so they are mounts: the engine would create the missing source
// of a bind.
func TestHostVolumes(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.Volumes = []driver.Volume{{Source: "/srv/a", Target: "/a"}, {Source: "/srv/b", Target: "/b", ReadOnly: true, Propagation: "host-to-task"}}
	got, err := translate(t, DefaultOptions(), task, `"image": "web"`)
	if err != nil {
		t.Fatal(err)
	}
	want := []mount.Mount{{Type: "bind", Source: "/srv/a", Target: "/a", BindOptions: &mount.BindOptions{Propagation: "rprivate"}},
		{Type: "bind", Source: "/srv/b", Target: "/b", ReadOnly: true, BindOptions: &mount.BindOptions{Propagation: "rslave"}}}
	if mounts := got.HostConfig.Mounts[4:]; !reflect.DeepEqual(mounts, want) || len(got.HostConfig.Binds) > 0 {
		t.Errorf("got %+v and %v, want %+v and no binds", mounts, got.HostConfig.Binds, want)
	}
}

func TestDefaults(t *testing.T) {
	task := drivertest.Task(t, "web")
	got, err := translate(t, DefaultOptions(), task, `"image": "web", "args": ["only"]`)
	if err != nil {
		t.Fatal(err)
	}
	h := got.HostConfig
	if !slices.Equal(got.Config.Cmd, []string{"only"}) || got.Config.Entrypoint != nil {
		t.Errorf("cmd %q, entrypoint %q; want only the command", got.Config.Cmd, got.Config.Entrypoint)
	}
	if h.Memory != 128<<20 || h.MemorySwap != h.Memory || h.CPUQuota != 0 || h.PidsLimit != nil || !slices.Equal(h.CapDrop, []string{"NET_RAW"}) {
		t.Errorf("got %+v, want the default limits and NET_RAW dropped", h)
	}
	for limit, want := range map[int][3]int64{512: {512, 512, 128}, -1: {0, 0, 128}} { // the effect of memory_max
		task.Resources.MemoryMaxMB = limit
		got, err := translate(t, DefaultOptions(), task, `"image": "web"`)
		if err != nil {
			t.Fatal(err)
		}
		if h := got.HostConfig; [3]int64{h.Memory >> 20, h.MemorySwap >> 20, h.MemoryReservation >> 20} != want {
			t.Errorf("memory_max = %d: %+v, want %v MB", limit, h.Resources, want)
		}
	}
	task.LogConfig.Disabled = true
	if got, err = translate(t, DefaultOptions(), task, `"image": "web", "network_mode": "host"`); err != nil || got.HostConfig.LogConfig.Type != "none" {
		t.Errorf("got %+v, %v; want the log driver none", got.HostConfig, err)
	}
}

func TestInvalidConfigIsRejected(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.Ports = []cluster.AllocatedPort{{Label: "http", Value: 20001}, {Label: "admin", Value: 20002}}
	limited := DefaultOptions()
	limited.PidsLimit = 100
	for config, want := range map[string]string{
		`"imge": "web"`:                                                            `option "image" is required; unknown option "imge" (did you mean "image"?)`,
		`"image": "web", "ports": ["htpp"]`:                                        `option "ports": the group's network has no port "htpp" (defined ports: http, admin)`,
		`"image": "web", "privileged": true`:                                       `option "privileged": true is not allowed on this node: set allow_privileged`,
		`"image": "web", "pid_mode": "host"`:                                       `option "pid_mode": host is not allowed on this node: set allowed_modes`,
		`"image": "web", "ipc_mode": "host"`:                                       `option "ipc_mode": host is not allowed`,
		`"image": "web", "uts_mode": "host"`:                                       `option "uts_mode": host is not allowed`,
		`"image": "web", "userns_mode": "host"`:                                    `option "userns_mode": host is not allowed`,
		`"image": "web", "security_opt": ["seccomp=unconfined"]`:                   `option "security_opt": seccomp=unconfined is not allowed`,
		`"image": "web", "cap_add": ["ALL"]`:                                       `option "cap_add": ALL is not allowed on this node: set allow_caps = ["audit_write", "chown", `,
		`"image": "web", "runtime": "kata"`:                                        `option "runtime": kata is not allowed on this node: its docker plugin config allows runc nvidia`,
		`"image": "web", "pids_limit": 1000`:                                       `option "pids_limit" must be at most 100 on this node`,
		`"image": "web", "pids_limit": -1`:                                         `option "pids_limit" must be at most 100 on this node`,
		`"image": "web", "memory_hard_limit": 64`:                                  `option "memory_hard_limit" (64 MB) is less than the task's memory (128 MB)`,
		`"image": "web", "cpu_hard_limit": true, "cpu_cfs_period": 1`:              `option "cpu_cfs_period" must be from 1000 to 1000000`,
		`"image": "web", "ulimit": {"nofile": "many"}`:                             `option "ulimit": nofile = "many" must be a number or "soft:hard"`,
		`"image": "web", "dns_servers": ["x"]`:                                     `option "dns_servers": "x" is not an IP address`,
		`"image": "web", "image_pull_timeout": "soon"`:                             `option "image_pull_timeout": "soon" must be a duration`,
		`"image": "web", "volumes": ["/etc:/etc"]`:                                 `option "volumes": "/etc:/etc" is outside the allocation directory, which requires plugin "docker" { config { volumes { enabled = true } } }`,
		`"image": "web", "volumes": ["../../..:/x"]`:                               `is outside the allocation`,
		`"image": "web", "volumes": ["../other/secrets:/x"]`:                       `is outside the allocation`,
		`"image": "web", "volumes": ["local/out/etc:/x"]`:                          `is outside the allocation`,
		`"image": "web", "volumes": ["local"]`:                                     `must be "source:/target" or "source:/target:mode"`,
		`"image": "web", "volumes": ["local:/x:rx"]`:                               `has the unknown mode "rx"`,
		`"image": "web", "mount": {"type": "bind", "source": "/", "target": "/x"}`: `option "mount": the mount at "/x" is outside the allocation`,
		`"image": "web", "mount": {"type": "image", "target": "/x"}`:               `has the unknown type "image" (expected volume, bind or tmpfs)`,
		`"image": "web", "mount": {"target": "x"}`:                                 `must have an absolute target`,
		`"image": "web", "mount": {"target": "/x", "volume_options": {"driver_config": {"options": {"o": "bind"}}}}`: `has options for a volume driver, which requires plugin`,
	} {
		if err := os.MkdirAll(filepath.Join(task.AllocDir, "../other/secrets"), 0o755); err != nil {
			t.Fatal(err)
		}
		os.Symlink("/", filepath.Join(task.LocalDir, "out"))
		_, err := translate(t, limited, task, config)
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), want) || !strings.HasPrefix(err.Error(), `config of task "web": `) {
			t.Errorf("%s:\n%v, want\n%s", config, err, want)
		}
	}
	for _, option := range unsupportedTaskOptions {
		_, err := translate(t, limited, task, `"image": "web", "`+option+`": "x"`)
		if !errors.Is(err, driver.ErrInvalid) || !strings.Contains(err.Error(), `option "`+option+`" is not supported yet`) {
			t.Errorf("%s: %v, want \"not supported yet\"", option, err)
		}
	}
}

func TestVolumes(t *testing.T) {
	task := drivertest.Task(t, "web")
	enabled := DefaultOptions()
	enabled.Volumes.Enabled = true
	taskDir := filepath.Dir(task.LocalDir)
	file := filepath.Join(task.LocalDir, "web.conf")
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	got, err := translate(t, DefaultOptions(), task, `"image": "web", "volumes": ["local/web.conf:/etc/web.conf:ro", "new/dir:/data", "../alloc/data:/shared"]`)
	want := []string{file + ":/etc/web.conf:ro", taskDir + "/new/dir:/data", task.AllocDir + "/data:/shared"}
	if err != nil || !slices.Equal(got.HostConfig.Binds, want) {
		t.Fatalf("%+v, %v, want %q", got.HostConfig, err, want)
	}
	if info, err := os.Stat(filepath.Join(taskDir, "new/dir")); err != nil || !info.IsDir() {
		t.Errorf("the missing directory was not created: %v", err)
	}
	got, err = translate(t, enabled, task, `"image": "web", "volumes": ["/srv:/srv:ro,z"], "mount": [
		{"type": "bind", "source": "/etc", "target": "/x", "readonly": true, "bind_options": {"propagation": "rshared"}},
		{"type": "tmpfs", "target": "/tmp", "tmpfs_options": {"size": 1000, "mode": 511}},
		{"source": "data", "target": "/data", "volume_options": {"no_copy": true, "labels": {"a": "b"}}}]`)
	if err != nil {
		t.Fatal(err)
	}
	mounts := got.HostConfig.Mounts[4:]
	if got.HostConfig.Binds[0] != "/srv:/srv:ro,z" || mounts[0].Source != "/etc" || !mounts[0].ReadOnly || mounts[0].BindOptions.Propagation != "rshared" ||
		mounts[1].TmpfsOptions.Mode != 0o777 || mounts[1].TmpfsOptions.SizeBytes != 1000 ||
		mounts[2].Type != mount.TypeVolume || mounts[2].Source != "data" || !mounts[2].VolumeOptions.NoCopy {
		t.Errorf("got %+v, want the configured tmpfs and volume mounts", mounts)
	}
}

func TestDecodeOptions(t *testing.T) {
	o, unsupported, err := DecodeOptions(map[string]any{
		"endpoint": "unix:///x", "volumes": []any{map[string]any{"enabled": true, "selinuxlabel": "z"}}, "gc": []any{map[string]any{"image": false}},
		"allow_caps": []any{"ALL"}, "extra_labels": []any{"job*"}, "pull_activity_timeout": "5m",
	})
	if err != nil || o.Endpoint != "unix:///x" || !o.Volumes.Enabled || !o.allowsCap("sys_admin") || o.ContainerExistsAttempts != 5 {
		t.Errorf("got %+v, %v; want the configured options", o, err)
	}
	if !slices.Equal(unsupported, []string{"volumes.selinuxlabel"}) {
		t.Errorf("unsupported %q, want volumes.selinuxlabel", unsupported)
	}
	for option, want := range map[string]string{
		"endpiont":              `unknown option "endpiont" (did you mean "endpoint"?)`,
		"volumes":               `option "volumes" must be one block`,
		"pull_activity_timeout": `option "pull_activity_timeout" must be a duration such as "2m", not "x"`,
	} {
		if _, _, err := DecodeOptions(map[string]any{option: "x"}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %q", option, err, want)
		}
	}
	if _, _, err := DecodeOptions(map[string]any{"extra_labels": []any{"x"}}); err == nil || !strings.Contains(err.Error(), "job_name, job_id") {
		t.Error(err)
	}
}

func FuzzConfig(f *testing.F) {
	f.Add(`{"image":"web","volumes":["a:/b","../x:/y:ro"],"mount":[{"type":"bind","source":"local","target":"/t"}],"ulimit":{"a":"1:2"}}`)
	f.Add(`{"image":"web","ports":["x"],"dns_servers":["::1"],"cap_add":["all"],"auth":{}}`)
	task := drivertest.Task(f, "web")
	d := &Driver{config: Config{Options: DefaultOptions(), CoreMHz: 1000}, logFileSize: 1}
	f.Fuzz(func(t *testing.T, text string) {
		task := task
		task.Config = nil
		if json.Unmarshal([]byte(text), &task.Config) != nil {
			return
		}
		c, err := d.config.Options.decodeTask(task)
		if err != nil {
			return
		}
		if _, err := parseImage(task.Name, c.Image); err != nil {
			return
		}
		got, err := d.createOptions(task, c, c.Image, func(string) {})
		if err != nil {
			return
		}
		root := filepath.Dir(task.AllocDir)
		for _, bind := range got.HostConfig.Binds {
			if !strings.HasPrefix(bind, root) {
				t.Errorf("bind mount %s is outside the allocation directory", bind)
			}
		}
		if got.HostConfig.Privileged {
			t.Error("the container is privileged")
		}
	})
}

func TestUnsupportedOptionsAreRejected(t *testing.T) {
	for _, option := range unsupportedTaskOptions {
		task := drivertest.Task(t, "web")
		task.Config = map[string]any{"image": "web", option: true}
		_, err := DefaultOptions().decodeTask(task)
		want := `config of task "web": option "` + option + `" is not supported yet: remove it`
		if !errors.Is(err, driver.ErrInvalid) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: %v, want %s", option, err, want)
		}
	}
}

// As mount sources, the task directories mean their host paths, even if the host also has a
// directory at the container path.
func TestTaskDirectoriesAsMountSources(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.NodeConfig = map[string]any{"image": "web", "volumes": []any{task.LocalDir + ":" + task.LocalDir + "/data", task.AllocDir + "/data/new:/shared:ro"},
		"mount": []any{map[string]any{"type": "bind", "source": task.SecretsDir, "target": "/keys"}}}
	for _, enabled := range []bool{false, true} {
		o := DefaultOptions()
		o.Volumes.Enabled = enabled
		got, err := translate(t, o, task, `"image": "web", "volumes": ["/local:/local/data", "/alloc/data/new:/shared:ro"], "mount": {"type": "bind", "source": "/secrets", "target": "/keys"}`)
		if err != nil {
			t.Fatal(err)
		}
		if want := []string{task.LocalDir + ":/local/data", task.AllocDir + "/data/new:/shared:ro"}; !slices.Equal(got.HostConfig.Binds, want) {
			t.Errorf("%q, want %q", got.HostConfig.Binds, want)
		}
		if last := got.HostConfig.Mounts[4]; last.Source != task.SecretsDir || last.Target != "/keys" {
			t.Errorf("got %+v, want the secrets directory at /keys", last)
		}
	}
}

func TestVolumeDriver(t *testing.T) {
	task := drivertest.Task(t, "web")
	got, err := translate(t, DefaultOptions(), task, `"image": "web", "volume_driver": "local", "volumes": ["db:/data:ro,nocopy", "db2:/data2"]`)
	if err != nil {
		t.Fatal(err)
	}
	first, second := got.HostConfig.Mounts[4], got.HostConfig.Mounts[5]
	if first.Type != mount.TypeVolume || first.Source != "db" || first.Target != "/data" || !first.ReadOnly || !first.VolumeOptions.NoCopy || first.VolumeOptions.DriverConfig.Name != "local" ||
		second.Source != "db2" || second.ReadOnly || len(got.HostConfig.Binds) != 0 {
		t.Errorf("got %+v, %+v, %q; want two volumes of the driver local and no binds", first, second, got.HostConfig.Binds)
	}
	for _, volume := range []string{"./db:/data", "db/x:/data", "/etc:/data"} {
		if _, err := translate(t, DefaultOptions(), task, `"image": "web", "volume_driver": "local", "volumes": ["`+volume+`"]`); !errors.Is(err, driver.ErrInvalid) {
			t.Errorf("%s: %v, want ErrInvalid", volume, err)
		}
	}
}

// A missing source directory is created in the allocation, with a notice.
func TestMissingMountSourceIsReported(t *testing.T) {
	task := drivertest.Task(t, "web")
	d := newTestDriver(t, Config{Options: DefaultOptions(), Dir: t.TempDir()})
	for _, want := range []string{"created an empty one", ""} { // the second time, it exists
		msg := ""
		if _, err := d.createOptions(task, taskConfig{Image: "web", Volumes: []string{"conf:/etc/app"}}, "web", func(text string) { msg += text }); err != nil {
			t.Fatal(err)
		}
		if (want == "") != (msg == "") || !strings.Contains(msg, want) {
			t.Errorf("%q, want %q", msg, want)
		}
	}
}

// A mistyped host path becomes an empty directory with either runtime, so the task gets a notice.
func TestMissingHostDirectoryIsReported(t *testing.T) {
	task, exists := drivertest.Task(t, "web"), t.TempDir()
	options := DefaultOptions()
	options.Volumes.Enabled = true
	d := newTestDriver(t, Config{Options: options, Dir: t.TempDir()})
	for volume, want := range map[string]string{
		exists + ":/www:ro":      "",
		exists + "/wwww:/www:ro": "directory " + exists + "/wwww did not exist on this node; created an empty one, although the mount is read-only: is the path correct?",
		exists + "/data:/data":   "directory " + exists + "/data did not exist on this node; created an empty one",
	} {
		msg := ""
		if _, err := d.createOptions(task, taskConfig{Image: "web", Volumes: []string{volume}}, "web", func(text string) { msg += text }); err != nil {
			t.Fatal(err)
		}
		if (want == "") != (msg == "") || !strings.HasSuffix(msg, want) {
			t.Errorf("%s: %q, want %q", volume, msg, want)
		}
	}
}

func TestCPUSharesAreClamped(t *testing.T) {
	task := drivertest.Task(t, "web")
	for cpu, want := range map[int]int64{1: 2, 500: 500, 300000: 262144} {
		task.Resources.CPU = cpu
		if got, err := translate(t, DefaultOptions(), task, `"image": "web"`); err != nil || got.HostConfig.CPUShares != want {
			t.Errorf("%d MHz: %d shares, %v, want %d", cpu, got.HostConfig.CPUShares, err, want)
		}
	}
}

// Older job files declare ports in the task's resources, which are all published, and container
// ports in port_map.
func TestResourcePortsAndDevices(t *testing.T) {
	task := drivertest.Task(t, "web")
	task.Ports = []cluster.AllocatedPort{{Label: "http", Value: 20001}, {Label: "admin", Value: 20002, To: 9000}, {Label: "metrics", Value: 20003}}
	task.Resources.Networks = []cluster.Network{{DynamicPorts: []cluster.Port{{Label: "http"}, {Label: "admin"}}}}
	task.Cores, task.Devices = []int{0, 1, 4}, []string{"/dev/ttyUSB0"}
	got, err := translate(t, DefaultOptions(), task, `"image": "web", "port_map": [{"http": 8080}]`)
	if err != nil {
		t.Fatal(err)
	}
	published := map[string]string{}
	for port, bindings := range got.HostConfig.PortBindings {
		published[port.String()] = bindings[0].HostPort
	}
	if want := map[string]string{"8080/tcp": "20001", "8080/udp": "20001", "9000/tcp": "20002", "9000/udp": "20002"}; !reflect.DeepEqual(published, want) {
		t.Errorf("published %v, want %v", published, want)
	}
	if h := got.HostConfig; h.CpusetCpus != "0-1,4" || len(h.Devices) != 1 || h.Devices[0].PathInContainer != "/dev/ttyUSB0" {
		t.Errorf("cores %q, devices %+v; want 0-1,4 and /dev/ttyUSB0", h.CpusetCpus, h.Devices)
	}
	for config, want := range map[string]string{`"port_map": {"htpp": 80}`: `option "port_map": the group's network has no port "htpp"`, `"port_map": {"http": "x"}`: `http = "x" is not a valid port`} {
		if _, err := translate(t, DefaultOptions(), task, `"image": "web", `+config); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %q", config, err, want)
		}
	}
}
