package builtin

import (
	"encoding/json"
	"errors"
	"strconv"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/docker"
	"github.com/cluster/cluster/driver/drivertest"
	"github.com/cluster/cluster/internal/container/apparmor"
)

// The scheduler must exclude a node for exactly the options that its driver refuses.
func TestSchedulerAgreesWithDriver(t *testing.T) {
	configs := map[string][]string{
		"docker": {
			`"init": true`, `"privileged": true`, `"privileged": false`, `"cap_add": ["NET_ADMIN"]`, `"cap_add": ["cap_chown"]`, `"cap_add": ["all"]`,
			`"runtime": "nvidia"`, `"runtime": "runc"`, `"runtime": "kata"`, `"pids_limit": 10`, `"pids_limit": 1000000`, `"storage_opt": {"size": "1G"}`,
			`"pid_mode": "host"`, `"pid_mode": "container:x"`, `"ipc_mode": "private"`, `"ipc_mode": "host"`, `"uts_mode": "host"`, `"userns_mode": "host"`,
			`"network_mode": "host"`, `"network_mode": "bridge"`, `"network_mode": "proxy"`, `"network_mode": "container:vpn"`,
			`"security_opt": ["no-new-privileges"]`, `"security_opt": ["no-new-privileges:false"]`, `"security_opt": ["seccomp=unconfined"]`,
			`"security_opt": ["apparmor=unconfined"]`, `"security_opt": ["apparmor:unconfined"]`, `"security_opt": ["apparmor=own"]`,
			`"security_opt": ["label=type:spc_t"]`, `"security_opt": ["label:disable"]`,
			`"volumes": ["/etc:/host:ro"]`, `"volumes": ["local:/data"]`, `"volumes": ["../alloc/data:/data"]`, `"volumes": ["../..:/data"]`,
			`"volumes": ["/etc/localtime:/etc/localtime:ro"]`, `"volumes": ["/etc/localtime:/etc/localtime"]`, `"volumes": ["/etc/timezone:/z:ro,Z"]`,
			`"mount": {"type": "bind", "source": "/usr/share/zoneinfo", "target": "/z", "readonly": true}`,
			`"mount": {"type": "bind", "source": "/usr/share/zoneinfo", "target": "/z", "readonly": true, "bind_options": {"propagation": "rshared"}}`,
			`"volume_driver": "local", "volumes": ["db:/data"]`, `"volume_driver": "nfs", "volumes": ["db:/data"]`, `"volume_driver": "nfs"`,
			`"mount": {"type": "bind", "source": "/etc", "target": "/host"}`, `"mounts": [{"type": "tmpfs", "target": "/run"}]`,
			`"mount": {"target": "/data", "volume_options": {"driver_config": {"options": {"type": "nfs"}}}}`, `"logging": {"type": "journald"}`,
		},
		"podman": {
			`"selinux_opts": ["type:spc_t"]`, `"apparmor_profile": "own"`, `"tmpfs": ["/run"]`, `"userns": "host"`, `"userns": "keep-id"`,
			`"network_mode": "pasta"`, `"ipc_mode": "task:other"`, `"volumes": ["local:/data:noexec"]`,
		},
		"containerd-driver": {`"host_network": true`, `"seccomp_profile": "/profile.json"`, `"mounts": [{"type": "bind", "source": "/etc", "target": "/host"}]`,
			`"mounts": [{"type": "bind", "source": "/etc/localtime", "target": "/z", "options": ["rbind", "ro"]}]`},
	}
	for _, plugin := range []map[string]any{
		{},
		{"volumes": map[string]any{"enabled": false}},
		{"allow_privileged": true, "allow_caps": []any{"all"}, "volumes": map[string]any{"enabled": true}},
		{"allow_caps": []any{"net_admin"}, "allow_runtimes": []any{}, "pids_limit": 100, "allowed_modes": map[string]any{"pid": []any{"host"}}},
	} {
		options, _, err := docker.DecodeOptions(plugin)
		if err != nil {
			t.Fatal(err)
		}
		for _, selinux := range []bool{false, true} {
			d := &Driver{config: Config{Docker: docker.Config{Options: options.WithSELinux(selinux)}}}
			node := &cluster.Node{Attributes: d.config.Docker.Options.Attributes()}
			node.Attributes[cluster.AttributeTaskOptions], node.Attributes["driver.docker."+cluster.AttributeMountFlags] = "1", "true"
			node.Attributes["driver.docker."+cluster.AttributeAppArmor] = strconv.FormatBool(apparmor.Enabled())
			for name, all := range configs {
				node.Attributes["driver."+name+"."+cluster.AttributeAliasOf] = "docker"
				for _, config := range all {
					task := drivertest.Task(t, "web")
					task.Driver, task.Config = name, nil
					if err := json.Unmarshal([]byte(`{"image": "web", `+config+`}`), &task.Config); err != nil {
						t.Fatal(err)
					}
					c, err := d.config.Docker.Container(task, func(string) {})
					if err == nil {
						err = d.checkSupported(task, c)
					}
					reason, group := "", cluster.TaskGroup{Tasks: []cluster.Task{{Name: "web", Driver: name, Config: task.Config}}}
					for _, r := range group.Requirements() {
						reason += r.Unmet(node)
					}
					if (reason != "") != errors.Is(err, driver.ErrInvalid) {
						t.Errorf("%s with plugin config %v, SELinux %v:\nscheduler: %s\ndriver: %v\nwant both to agree", config, plugin, selinux, reason, err)
					}
				}
			}
		}
	}
}
