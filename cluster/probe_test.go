package cluster

import (
	"fmt"
	"strings"
	"testing"
)

func TestValidateProbesOrderAndHooks(t *testing.T) {
	const bridge, published = `{"Mode": "bridge"}`, `{"DynamicPorts": [{"Label": "http", "To": 80}]}`
	const tcp = `"LivenessProbe": {"Type": "tcp", "Port": 80}`
	for _, c := range []struct{ network, task, want string }{
		{bridge, tcp, ""},
		{published, tcp, ""},
		{`{}`, tcp + `, "Config": {"network_mode": "host"}`, ""},
		{`{}`, tcp, "cannot connect to port 80"},
		{`{"Mode": "none"}`, tcp, `network mode "none"`},
		{bridge, tcp + `, "Lifecycle": {"Hook": "prestart"}`, "requires a main task or a sidecar"},
		{bridge, tcp + `, "Lifecycle": {"Hook": "prestart", "Sidecar": true, "Order": 2}`, ""},
		{bridge, `"StartupProbe": {"Type": "http"}`, "needs a port"},
		{bridge, `"StartupProbe": {"Type": "exec"}`, "needs a command"},
		{bridge, `"StartupProbe": {"Type": "tcp", "Port": 80, "Path": "/"}`, "path does not apply"},
		{bridge, `"StartupProbe": {"Type": "http", "Port": 80, "Header": {"a b": ["c"]}}`, "not a valid header name"},
		{bridge, `"StartupProbe": {"Type": "tcp", "Port": 80, "Interval": "10ms"}`, "interval must be at least 1s"},
		{bridge, `"StartupProbe": {"Type": "tcp", "Port": 80, "FailureThreshold": -1}`, "failure_threshold must be at least 1"},
		{bridge, `"StartupProbe": {"Type": "tcp", "Port": 80, "SuccessThreshold": 2}`, "success_threshold must be 1"},
		{bridge, `"ReadinessProbe": {"Type": "tcp", "Port": 80, "SuccessThreshold": 2}`, ""},
		{bridge, `"Lifecycle": {"Hook": "poststart", "Order": 1}`, `order needs hook = "prestart"`},
		{bridge, `"Lifecycle": {"Hook": "prestart", "Order": -1}`, "order cannot be negative"},
		{bridge, `"GracePeriod": "2h"`, ""},
		{bridge, `"GracePeriod": "-1s"`, "grace_period must be between"},
		{bridge, `"PreStop": [{"Sleep": "5s"}, {"HTTPGet": "https://:8443/a?b=c"}, {"HTTPGet": "http:///a"}]`, ""},
		{bridge, `"PreStop": [{}]`, "exactly one of"},
		{bridge, `"PreStop": [{"Sleep": "5s", "Command": "a"}]`, "exactly one of"},
		{bridge, `"PreStop": [{"Sleep": "5s", "User": "a"}]`, "apply only to a command"},
		{bridge, `"PreStop": [{"HTTPGet": "http://other.example:80/"}]`, "without a host"},
		{bridge, `"PreStop": [{"HTTPGet": "http://:80@other.example/"}]`, "without a host"},
		{bridge, `"PreStop": [{"HTTPGet": "ftp://:21/"}]`, "without a host"},
		{published, `"PostStart": [{"HTTPGet": "http://:81/"}]`, "cannot connect to port 81"},
	} {
		problems := decoded(t, fmt.Sprintf(`{"ID": "j", "TaskGroups": [{"Name": "g", "Networks": [%s],
			"Tasks": [{"Name": "main", "Driver": "docker"}, {"Name": "t", "Driver": "docker", %s}]}]}`, c.network, c.task)).Validate()
		if c.want == "" && len(problems) > 0 || c.want != "" && (len(problems) != 1 || !strings.Contains(problems[0].String(), c.want)) {
			t.Errorf("%s: got %v, want %q", c.task, problems, c.want)
		}
	}
}

func TestAddressOfTask(t *testing.T) {
	n := &Node{NodeResources: NodeResources{NodeNetworks: []NodeNetwork{{Addresses: []NodeAddress{{Alias: "default", Address: "192.0.2.1"}}}}}}
	for _, c := range []struct{ network, task, want string }{
		{`"Mode": "bridge",`, `"Driver": "docker"`, "172.26.0.2 80"},
		{``, `"Driver": "docker"`, "192.0.2.1 20001"},
		{``, `"Driver": "docker", "Config": {"network_mode": "host"}`, "192.0.2.1 80"},
		{``, `"Driver": "raw_exec"`, "192.0.2.1 80"},
	} {
		j := decoded(t, fmt.Sprintf(`{"ID": "j", "TaskGroups": [{"Name": "g", "Networks": [{%s "DynamicPorts": [{"Label": "http", "To": 80}]}],
			"Tasks": [{"Name": "t", %s}]}]}`, c.network, c.task))
		a := &Allocation{Job: j, TaskGroup: "g", NetworkStatus: &AllocNetwork{Address: "172.26.0.2"},
			Ports: []AllocatedPort{{Label: "http", HostIP: "192.0.2.1", Value: 20001, To: 80}}}
		if host, port := a.AddressOfTask(a.Group().Task("t"), 80, n); fmt.Sprint(host, " ", port) != c.want {
			t.Errorf("%s %s: got %s %d, want %s", c.network, c.task, host, port, c.want)
		}
	}
}

func TestAddressOfTaskUsesItsOwnTCPPort(t *testing.T) {
	j := decoded(t, `{"ID": "j", "TaskGroups": [{"Name": "g", "Networks": [{"DynamicPorts": [
		{"Label": "udp", "To": 80, "Protocol": "udp"}, {"Label": "a", "To": 80}, {"Label": "b", "To": 80}]}], "Tasks": [
		{"Name": "a", "Driver": "docker", "Config": {"ports": ["udp", "a"]}}, {"Name": "b", "Driver": "docker", "Config": {"ports": ["b"]}}]}]}`)
	a := &Allocation{Job: j, TaskGroup: "g", Ports: []AllocatedPort{{Label: "udp", Value: 1}, {Label: "a", Value: 2}, {Label: "b", Value: 3}}}
	for task, want := range map[string]int{"a": 2, "b": 3} {
		if _, port := a.AddressOfTask(a.Group().Task(task), 80, new(Node)); port != want {
			t.Errorf("task %s has port %d, want %d", task, port, want)
		}
	}
}

func TestOrderedPrestartTasksShareResources(t *testing.T) {
	task := func(order int, sidecar bool, cpu, memory int) Task {
		return Task{Lifecycle: &Lifecycle{Hook: HookPrestart, Order: order, Sidecar: sidecar}, Resources: Resources{CPU: cpu, MemoryMB: memory}}
	}
	g := TaskGroup{Tasks: []Task{task(1, false, 500, 100), task(2, true, 50, 50), task(3, false, 100, 400), task(4, true, 20, 20),
		{Resources: Resources{CPU: 100, MemoryMB: 100}}}}
	if got, want := g.Resources(), (Capacity{CPU: 500, MemoryMB: 450}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
