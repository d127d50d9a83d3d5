package docker

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestTranslatePodmanAndContainerdConfig(t *testing.T) {
	for _, c := range []struct {
		driver, config, want string
		idle                 []string
	}{
		{podman, `{"image": "docker://redis", "ports": ["db"], "working_dir": "/data", "shm_size": "64m"}`, `{"image": "redis", "ports": ["db"], "work_dir": "/data", "shm_size": 67108864}`, nil},
		{podman, `{"image": "a", "entrypoint": "/init", "devices": ["/dev/net/tun"], "tmpfs": ["/run:size=1m,exec,mode=755,ro,uid=5"]}`,
			`{"image": "a", "entrypoint": ["/init"], "devices": [{"host_path": "/dev/net/tun"}], "mounts": [{"type": "tmpfs", "target": "/run", "readonly": true, "tmpfs_options": {"size": 1048576, "exec": true, "mode": "0755"}}]}`, nil},
		{podman, `{"image": "a", "apparmor_profile": "x", "selinux_opts": ["disable"], "security_opt": ["no-new-privileges"], "logging": {"driver": "journald"}, "socket": "app1"}`,
			`{"image": "a", "security_opt": ["no-new-privileges", "label=disable", "apparmor=x"]}`, []string{"logging", "socket"}},
		{podman, `{"image": "a", "static_mac": "02:00:00:00:00:01", "network_mode": "slirp4netns:mtu=1400", "arch": "amd64", "os": "linux", "logging": {"driver": "nomad"},
			"volumes": ["/a:/a:rbind,exec", "/b:/b:ro,noexec,dev"], "auth": {"tls_verify": true}}`,
			`{"image": "a", "mac_address": "02:00:00:00:00:01", "volumes": ["/a:/a", "/b:/b:ro,noexec"]}`, nil},
		{podman, `{"image": "a", "auth": [{"username": "u", "password": "p", "tls_verify": false}], "userns": "keep-id", "variant": "v7"}`,
			`{"image": "a", "auth": {"username": "u", "password": "p"}}`, []string{"auth.tls_verify", "userns", "variant"}},
		{containerd, `{"image": "a", "cwd": "/srv", "host_network": true, "mounts": [{"type": "bind", "source": "/a", "target": "/b", "options": ["rbind", "ro"]}]}`,
			`{"image": "a", "work_dir": "/srv", "network_mode": "host", "mounts": [{"type": "bind", "source": "/a", "target": "/b", "readonly": true}]}`, nil},
		{containerd, `{"image": "a", "host_network": false, "host_dns": true}`, `{"image": "a"}`, []string{"host_dns"}},
		{"docker", `{"image": "docker://a", "cwd": "/"}`, `{"image": "docker://a", "cwd": "/"}`, nil},
	} {
		var config map[string]any
		if err := json.Unmarshal([]byte(c.config), &config); err != nil {
			t.Fatal(err)
		}
		got, ignored := translateConfig(c.driver, config)
		if !slices.Equal(ignored, c.idle) {
			t.Errorf("%s: ignored options = %q, want %q", c.config, ignored, c.idle)
		}
		if c.driver == "docker" {
			continue
		}
		var have, want taskConfig
		if err := driver.DecodeTask(driver.Task{Config: got}, &have); err != nil {
			t.Errorf("%s: %v", c.config, err)
		}
		clear(config)
		if err := json.Unmarshal([]byte(c.want), &config); err != nil {
			t.Fatal(err)
		}
		if err := driver.DecodeTask(driver.Task{Config: config}, &want); err != nil {
			t.Fatal(err)
		}
		slices.Sort(have.SecurityOpt)
		slices.Sort(want.SecurityOpt)
		a, _ := json.Marshal(have)
		b, _ := json.Marshal(want)
		if string(a) != string(b) {
			t.Errorf("%s:\n%s, want\n%s", c.config, a, b)
		}
	}
}

// TestCheckTaskReportsPodmanOptions checks the messages for ignored and unknown options.
func TestCheckTaskReportsPodmanOptions(t *testing.T) {
	var texts []string
	for _, peerErr := range CheckTask(new(cluster.TaskGroup), &cluster.Task{Driver: podman, Config: map[string]any{"image": "a", "socket": "x", "wrking_dir": "/"}}) {
		texts = append(texts, peerErr.Text)
	}
	if all := strings.Join(texts, "\n"); len(texts) != 2 || !strings.Contains(all, `option "socket" of driver podman has no effect`) || !strings.Contains(all, `unknown option "wrking_dir"`) {
		t.Errorf("got %s, want one ignored and one unknown option", all)
	}
}

func TestIgnoredMountOptionsAreReported(t *testing.T) {
	for _, c := range []struct{ driver, config, want string }{
		{podman, `{"image": "a", "tmpfs": ["/run:rw,exec,nosuid,size=1m", "/tmp"]}`, ""},
		{podman, `{"image": "a", "tmpfs": ["/run:uid=5,size=50%"]}`, `option "tmpfs": the mount at "/run" ignores uid=5, size=50%: remove that`},
		{containerd, `{"image": "a", "mounts": [{"type": "bind", "source": "/a", "target": "/b", "options": ["rbind", "noexec"]}]}`, `option "mounts": the mount at "/b" ignores noexec: remove that`},
	} {
		task := cluster.Task{Driver: c.driver}
		if err := json.Unmarshal([]byte(c.config), &task.Config); err != nil {
			t.Fatal(err)
		}
		got := ""
		for _, problem := range CheckTask(new(cluster.TaskGroup), &task) {
			got += problem.Text
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", c.config, got, c.want)
		}
	}
}

// Each option of Nomad's podman and containerd drivers is accepted, or refused by name.
func TestNoPodmanOrContainerdOptionIsUnknown(t *testing.T) {
	const shared = "args auth cap_add cap_drop command devices entrypoint extra_hosts hostname image image_pull_timeout pids_limit privileged readonly_rootfs shm_size sysctl "
	for name, options := range map[string]string{
		podman: shared + "apparmor_profile arch auth_soft_fail cpu_cfs_period cpu_hard_limit force_pull init init_path ipc_mode ipv4_address ipv6_address labels logging " +
			"memory_reservation memory_swap memory_swappiness network_mode oom_score_adj os port_map ports security_opt selinux_opts socket static_ips static_mac " +
			"tmpfs tty ulimit userns variant volumes working_dir",
		containerd: shared + "cwd host_dns host_network mounts pid_mode seccomp seccomp_profile",
	} {
		for option := range strings.FieldsSeq(options) {
			for _, problem := range CheckTask(new(cluster.TaskGroup), &cluster.Task{Driver: name, Config: map[string]any{option: "1"}}) {
				if strings.Contains(problem.Text, "unknown option") {
					t.Errorf("driver %s: %s", name, problem.Text)
				}
			}
		}
	}
}
