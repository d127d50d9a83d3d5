package cluster

import (
	"maps"
	"strings"
	"testing"
)

// groupWith returns a group whose first task has the driver and config. more adds fields to the
// group. The second task is a container named "pod".
func groupWith(t *testing.T, driver, config, more string) *Job {
	return decoded(t, `{"ID": "j", "TaskGroups": [{"Name": "g", `+more+` "Tasks": [{"Name": "t", "Driver": "`+driver+`", "Config": {`+config+`}},
		{"Name": "pod", "Driver": "docker", "Config": {"image": "pause"}}]}]}`)
}

func TestRequirementsSelectNodes(t *testing.T) {
	const dns, bridge = `"Networks": [{"DNS": {"Servers": ["192.0.2.1"]}}],`, `"Networks": [{"Mode": "bridge"}],`
	current := map[string]string{AttributeTaskOptions: "1", "driver.podman.alias_of": "docker", "cpu.arch": "amd64", "driver.exec.allow_caps": "chown", "driver.exec2.unveil_by_task": "false",
		"driver.qemu.kvm": "false", "driver.qemu.args_allowlist": "-smp", "driver.docker.volumes.enabled": "false"}
	engine := map[string]string{"driver.docker.version": "28.0.0", "driver.docker.runtimes": "runc"}
	node := func(attributes ...map[string]string) *Node {
		n := &Node{Attributes: map[string]string{}, Meta: map[string]string{"dir": "/srv"}}
		for _, more := range attributes {
			maps.Copy(n.Attributes, more)
		}
		return n
	}
	nodes := []struct {
		name string
		*Node
	}{
		{"builtin", node(current, map[string]string{"driver.docker.mount_flags": "true"})},
		{"engine", node(current, engine)},
		{"gpu", node(current, engine, map[string]string{"driver.docker.runtimes": "nvidia,runc", "driver.docker.alloc_networks": "false"})},
		{"old-builtin", node()},
		{"old-engine", node(engine)},
	}
	const all, upgraded, older = "builtin engine gpu old-builtin old-engine", "builtin engine gpu", "old-builtin old-engine"
	for _, c := range []struct{ driver, config, group, want string }{
		{"docker", ``, ``, all},
		{"docker", ``, bridge, "builtin engine " + older},
		{"docker", `"runtime": "nvidia"`, ``, "gpu"},
		{"docker", `"runtime": "${NOMAD_META_runtime}"`, ``, all},
		{"docker", `"network_mode": "proxy"`, ``, "engine gpu old-engine"},
		{"docker", `"network_mode": "container:pod-${NOMAD_ALLOC_ID}"`, ``, upgraded + " old-engine"},
		{"docker", `"logging": {"type": "syslog"}`, ``, upgraded},
		{"docker", `"mac_address": "02:00:00:00:00:01"`, ``, upgraded},
		{"docker", `"ports": ["unknown"]`, bridge, "builtin engine"},
		{"docker", `"security_opt": ["label=type:spc_t"]`, ``, upgraded + " old-engine"},
		{"docker", `"volumes": ["${meta.dir}/db:/data"]`, ``, older},
		{"docker", `"volumes": ["${NOMAD_TASK_DIR}/db:/data"]`, ``, all},
		{"docker", ``, dns, all}, // older nodes ignore it, and have always run such jobs
		{"podman", `"network_mode": "task:pod"`, ``, upgraded},
		{"podman", `"logging": {"driver": "journald"}`, ``, all},
		{"podman", `"auth": {"tls_verify": true}`, ``, upgraded},
		{"podman", `"volumes": ["local:/data:ro,noexec"]`, ``, "builtin"},
		{"podman", `"arch": "amd64"`, ``, upgraded},
		{"podman", `"arch": "arm64"`, ``, ""},
		{"containerd-driver", `"runtime": "own"`, ``, upgraded}, // a custom driver on those nodes
		{"exec", ``, dns, all},
		{"exec", `"cap_add": ["CAP_CHOWN"]`, ``, all},
		{"exec", `"cap_add": ["net_admin"]`, ``, older},
		{"exec2", `"unveil": ["r:/srv"]`, ``, older},
		{"qemu", `"args": ["-smp", "2"]`, ``, all},
		{"qemu", `"args": ["-drive", "x"]`, ``, older},
		{"qemu", `"accelerator": "kvm"`, ``, older},
	} {
		var got []string
		requirements := groupWith(t, c.driver, c.config, c.group).TaskGroups[0].Requirements()
		for _, n := range nodes {
			feasible := true
			for _, r := range requirements {
				reason := r.Unmet(n.Node)
				feasible = feasible && reason == ""
				if typed := r.Check(n.Node); typed != nil && (typed.Remedy == "" || !strings.Contains(reason, r.Option)) {
					t.Errorf("the reason lacks the option or a remedy: %s", reason)
				} else if decoded := decodeFilterKey(reason); typed != nil && decoded != *typed {
					t.Errorf("decoded reason = %+v, want %+v", decoded, *typed)
				}
			}
			if feasible {
				got = append(got, n.name)
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s {%s} %s runs on %v, want %s", c.driver, c.config, c.group, got, c.want)
		}
	}
}

func TestAliasesMountVolumesLikeDocker(t *testing.T) {
	for _, attributes := range []map[string]string{
		{"driver.docker.host_volumes": "1"},
		{"driver.docker.host_volumes": "1", AttributeTaskOptions: "1", "driver.podman.alias_of": "docker"},
	} {
		if n := (&Node{Attributes: attributes}); !n.MountsVolumes("podman") || n.MountsVolumes("raw_exec") {
			t.Errorf("on a node with %v, podman: %v, raw_exec: %v; want true, false", attributes, n.MountsVolumes("podman"), n.MountsVolumes("raw_exec"))
		}
	}
}

func TestJoinedTaskIsValidated(t *testing.T) {
	for _, c := range []struct {
		mode, hook, want string
	}{
		{"task:pod", "", ""},
		{"task:pod", HookPoststart, ""},
		{"task:pod", HookPrestart, "make it a prestart sidecar"},
		{"task:nope", "", `the group has no task "nope"`},
		{"task:", "", `the group has no task ""`},
		{"task:t", "", `task "t" has no container network to join`},
	} {
		j := groupWith(t, "podman", `"network_mode": "`+c.mode+`"`, ``)
		if c.hook != "" {
			j.TaskGroups[0].Tasks[0].Lifecycle = &Lifecycle{Hook: c.hook}
		}
		if got := append(j.Validate(), j.Warnings()...).Lines(); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s in a %q task: %q, want %q", c.mode, c.hook, got, c.want)
		}
	}
}

func TestDNSConfigRewritesOnlyItsLines(t *testing.T) {
	const host = "# comment\nnameserver\t10.0.0.1\nsearch lan\noptions ndots:1"
	got := DNSConfig{Servers: []string{"192.0.2.1", "192.0.2.2"}}.Rewrite(host)
	if want := "# comment\nsearch lan\noptions ndots:1\nnameserver 192.0.2.1\nnameserver 192.0.2.2\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
