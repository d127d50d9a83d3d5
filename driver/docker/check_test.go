package docker

import (
	"os"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// Validation on submission reports errors for what no node could start, and warns about surprises.
func TestCheckTask(t *testing.T) {
	const (
		wrong   = "wrong "
		later   = "later "
		warning = "odd "
		// Selects a group network instead of a task block.
		ownNetwork = "network"

		keep = `use mount { type = "volume" … } with source = `
	)
	for _, c := range []struct {
		name   string
		blocks string // of the task, as JSON
		config string
		want   []string // severity, option and a substring of the message
	}{
		{"right", ``, `"ports": ["http"], "dns_servers": ["1.1.1.1"], "ulimit": {"nofile": "1:2"}`, nil},
		{"behind references", ``, `"ports": ["${meta.p}"], "dns_servers": ["${attr.dns}"], "ulimit": {"nofile": "${meta.n}"}, "volumes": ["${meta.v}", "${meta.a}/x:/x"],
			"mount": {"type": "${meta.t}", "target": "${meta.x}"}, "image_pull_timeout": "${meta.t}"`, nil},
		{"wrong", ``, `"imge": "web", "ports": ["htpp"], "dns_servers": ["x"], "ulimit": {"nofile": "many"}, "image_pull_timeout": "soon", "memory_hard_limit": 64, "volumes": ["data"], "mount": {"type": "volum", "target": "/x"}`,
			[]string{wrong + "imge|did you mean", wrong + "dns_servers|not an IP address", wrong + "ulimit|soft:hard", wrong + "image_pull_timeout|5m", wrong + "memory_hard_limit|less than the task's memory (300 MB)",
				wrong + `ports|no port "htpp" (defined ports: http)`, wrong + "volumes|source:/target", wrong + "mount|unknown type"}},
		{"not supported yet", ``, `"isolation": "hyperv"`, []string{later + "isolation|not supported yet"}},
		{"default log driver", ``, `"logging": {"type": "json-file"}`, nil},
		{"external log driver", ``, `"logging": {"type": "gelf", "config": {"tag": "web", "cache-disabled": "true"}}`,
			[]string{warning + `logging|only nodes whose Docker Engine has the log driver "gelf"`, warning + "logging|cache-disabled has no effect"}},
		{"syslog", ``, `"logging": {"type": "syslog", "config": {"tag": "{{.Name}}", "syslog-address": "${LOGS}"}}`, nil},
		{"syslog with unknown options", ``, `"logging": {"type": "syslog", "config": {"tag": "{{.Hostname}}", "max-buffer-size": "1m"}}`,
			[]string{warning + "logging|the built-in runtime ignores max-buffer-size, tag: a tag can use only"}},
		{"syslog with a bad address", ``, `"logging": {"type": "syslog", "config": {"syslog-address": "logs:514"}}`,
			[]string{warning + "logging|syslog-address: use udp://HOST:PORT"}},
		{"multicast MAC address", ``, `"mac_address": "01:00:00:00:00:01"`, []string{wrong + "mac_address|unicast"}},
		{"MAC address on the host network", ``, `"mac_address": "02:00:00:00:00:01", "network_mode": "host"`, []string{warning + "mac_address|no effect"}},
		{"namespaced sysctls", ``, `"sysctl": {"net.core.somaxconn": "1", "kernel.shmmax": "1", "${meta.name}": "1"}`, nil},
		{"sysctls of the host", ``, `"sysctl": {"net.core.somaxconn": "1", "kernel.shmmax": "1", "vm.max_map_count": "1"}, "network_mode": "host", "ipc_mode": "host"`,
			[]string{wrong + "sysctl|IPC namespace", wrong + "sysctl|use bridge mode", wrong + "sysctl|not namespaced"}},
		{"limits", ``, `"memory_hard_limit": -1, "cpu_limit": 0.5`, nil},
		{"CPU limit from metadata", ``, `"cpu_limit": "${meta.cores}"`, nil},
		{"CPU limit too low", ``, `"cpu_limit": 0.001`, []string{wrong + "cpu_limit|number of cores"}},
		{"CPU limit not a number", ``, `"cpu_limit": "NaN"`, []string{wrong + "cpu_limit|must be a number"}},
		{"two CPU limits", ``, `"cpu_limit": 1, "cpu_hard_limit": true`, []string{wrong + "cpu_limit|remove one"}},
		{"health check", ``, `"healthchecks": {"test": ["CMD-SHELL", "true"], "interval": "10s", "timeout": "${meta.timeout}", "retries": 5, "start_period": "0s", "start_interval": "2s"}`, nil},
		{"health check without a type", ``, `"healthchecks": {"test": ["pg_isready"]}`, []string{wrong + "healthchecks|CMD-SHELL"}},
		{"health check without a command", ``, `"healthchecks": {"test": ["CMD"]}`, []string{wrong + "healthchecks|CMD-SHELL"}},
		{"negative health check interval", ``, `"healthchecks": {"interval": "-1s"}`, []string{wrong + "healthchecks|at least 1ms"}},
		{"negative health check retries", ``, `"healthchecks": {"retries": -1}`, []string{wrong + "healthchecks|negative"}},
		{"namespace by path", ``, `"network_mode": "ns:/run/netns/a"`, []string{later + "network_mode|task:NAME"}},
		{"unknown port in a bridge group", ownNetwork, `"ports": ["web"]`, []string{warning + `ports|no port "web"`}},
		{"unknown port in another task's network", ``, `"ports": ["web"], "network_mode": "task:other"`, []string{warning + `ports|no port "web"`}},

		{"Compose-style volume name", ``, `"volumes": ["redis-data:/data"]`, []string{warning + `volumes|deleted with the allocation` + "|" + keep + `"redis-data" and target = "/data"`}},
		{"Compose-style relative path", ``, `"volumes": ["./conf/app.ini:/etc/app.ini:ro"]`, []string{warning + "volumes|use a template or an artifact"}},
		{"bind mount", ``, `"mount": {"type": "bind", "source": "data", "target": "/data"}`, []string{warning + "mount|" + keep + `"data"`}},
		{"host, allocation, secrets and shared directories", ``, `"volumes": ["/srv:/srv", "${NOMAD_TASK_DIR}:/data", "secrets/token:/token", "../alloc/data:/data2"]`, nil},
		{"volume driver", ``, `"volume_driver": "local", "volumes": ["redis-data:/data"]`, nil},
		{"filled by a template in it", `"Templates": [{"EmbeddedTmpl": "x", "DestPath": "local/conf.d/site.conf"}],`, `"volumes": ["local:/a", "local/conf.d:/b", "./local/conf.d/site.conf:/c", ".:/d"]`, nil},
		{"filled by name", `"Templates": [{"EmbeddedTmpl": "x", "DestPath": "${NOMAD_TASK_DIR}/site.conf"}],`, `"volumes": ["local/site.conf:/a"]`, nil},
		{"filled elsewhere", `"Templates": [{"EmbeddedTmpl": "x", "DestPath": "local/site.conf"}],`, `"volumes": ["local/data:/a"]`, []string{warning + `volumes|source = "local-data"`}},
		{"filled by an artifact around it", `"Artifacts": [{"GetterSource": "https://example.org/a.tgz"}],`, `"volumes": ["local/a/conf:/a"]`, nil},
		{"in the group's network", ownNetwork, `"hostname": "other", "extra_hosts": ["db"], "port_map": {"http": "80"}`,
			[]string{warning + `hostname|set hostname = "other" in the network block`, wrong + "extra_hosts|name:address", wrong + `port_map|use port "http" { to = 80 }`}},
		{"right there", ownNetwork, `"hostname": "web", "extra_hosts": ["db:10.0.0.1", "${meta.x}"], "port_map": {"http": "8080"}`, nil},
		{"beside it", ownNetwork, `"network_mode": "bridge", "hostname": "other"`, nil},
		{"filled by the payload", `"DispatchPayload": {"File": "in.txt"},`, `"volumes": ["local/in.txt:/in"]`, nil},
	} {
		network := `{"DynamicPorts": [{"Label": "http"}]}`
		if c.blocks == ownNetwork {
			c.blocks, network = "", `{"Mode": "bridge", "Hostname": "web", "DynamicPorts": [{"Label": "http", "To": 8080}]}`
		}
		job, err := cluster.DecodeJob([]byte(`{"ID": "j", "TaskGroups": [{"Name": "g", "Networks": [` + network + `], "Tasks": [{"Name": "t", "Driver": "docker",
			` + c.blocks + `"Config": {"image": "web", ` + c.config + `}}]}]}`))
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		group := &job.TaskGroups[0]
		errs := CheckTask(group, &group.Tasks[0])
		if len(errs) != len(c.want) {
			t.Errorf("%s: %+v, want %q", c.name, errs, c.want)
			continue
		}
		for i, f := range errs {
			parts := strings.Split(c.want[i], "|")
			severity := map[driver.Severity]string{driver.SeverityError: wrong, driver.SeverityUnsupported: later, driver.SeverityWarning: warning}[f.Weight]
			if severity+f.Option != parts[0] {
				t.Errorf("%s: %+v, want %q", c.name, f, c.want[i])
			}
			for _, part := range parts[1:] {
				if !strings.Contains(f.Text, part) {
					t.Errorf("%s: %s, want %q", c.name, f.Text, part)
				}
			}
		}
	}
}

// Modes are octal. A value that is plausible only as decimal, as in Nomad, is read as decimal with
// a warning.
func TestFileMode(t *testing.T) {
	for text, want := range map[string]os.FileMode{
		"": 0, "0": 0, "1777": 0o1777, "01777": 0o1777, "0o1777": 0o1777, "777": 0o777, "0755": 0o755, "700": 0o700, "0500": 0o500, "2775": 0o2775,
	} {
		if mode, warning, err := parseFileMode(text); mode != want || warning != "" || err != nil {
			t.Errorf("%q is %o (%s, %v), want %o", text, mode, warning, err, want)
		}
	}
	for text, want := range map[string]os.FileMode{"511": 0o777, "1023": 0o1777, "493": 0o755, "448": 0o700, "420": 0o644, "4": 0o4, "100": 0o100} {
		if mode, warning, err := parseFileMode(text); mode != want || !strings.Contains(warning, "octal") || err != nil {
			t.Errorf("%q is %o (%s, %v), want %o and a warning", text, mode, warning, err, want)
		}
	}
	for _, text := range []string{"rwx", "-1", "1.5", "99999", "0888"} {
		if _, _, err := parseFileMode(text); err == nil || !strings.Contains(err.Error(), `such as "1777"`) {
			t.Errorf("%q: %v, want an error with an example", text, err)
		}
	}
}
