package cluster

import (
	"fmt"
	"strings"
	"testing"
)

// allocWithNetwork returns an allocation in the given network mode, on a node with the host network
// "lan".
func allocWithNetwork(t *testing.T, mode string) (*Allocation, *Node) {
	j := decoded(t, `{"ID": "j", "TaskGroups": [{"Name": "g", "Networks": [{"Mode": "`+mode+`", "Hostname": "web-${NOMAD_ALLOC_INDEX}", "DNS": {"Servers": ["${meta.dns}"], "Options": ["ndots:1"]},
		"DynamicPorts": [{"Label": "http", "To": 8080}, {"Label": "same", "HostNetwork": "lan"}]}], "Tasks": [{"Name": "t", "Driver": "raw_exec"}]}]}`)
	n := &Node{ID: ID{1}, Meta: map[string]string{"dns": "10.0.0.53"}}
	n.NodeResources.NodeNetworks = []NodeNetwork{{Device: "eth0", Addresses: []NodeAddress{{Alias: "default", Address: "10.0.0.4"}}},
		{Device: "eth1", Addresses: []NodeAddress{{Alias: "lan", Address: "192.168.1.4", CIDR: "192.168.1.0/24"}}}}
	a := &Allocation{ID: ID{2}, NodeID: n.ID, Job: j, TaskGroup: "g", Ports: []AllocatedPort{
		{Label: "http", HostIP: "10.0.0.4", Value: 20001, To: 8080}, {Label: "same", HostIP: "192.168.1.4", Value: 20002, To: 20002, Named: true}}}
	if mode == NetworkBridge {
		a.NetworkStatus = &AllocNetwork{InterfaceName: "eth0", Address: "100.64.1.2", AddressIPv6: "fd00::2"}
	}
	return a, n
}

func TestAddressModes(t *testing.T) {
	for _, row := range []struct{ mode, asked, label, service, check string }{
		{"bridge", "", "http", "10.0.0.4:20001", "100.64.1.2:8080"},
		{"bridge", "auto", "http", "10.0.0.4:20001", ""},
		{"bridge", "host", "http", "10.0.0.4:20001", "10.0.0.4:20001"},
		{"bridge", "alloc", "http", "100.64.1.2:8080", "100.64.1.2:8080"},
		{"bridge", "driver", "same", "100.64.1.2:20002", "100.64.1.2:20002"},
		{"bridge", "alloc_ipv6", "http", "fd00::2:8080", "fd00::2:8080"},
		{"bridge", "auto", "9090", "100.64.1.2:9090", ""}, // not mapped to a host port
		{"bridge", "host", "9090", "10.0.0.4:9090", "10.0.0.4:9090"},
		{"bridge", "auto", "same", "192.168.1.4:20002", ""},
		{"host", "", "http", "10.0.0.4:20001", "10.0.0.4:20001"},
		{"host", "alloc", "http", "10.0.0.4:20001", "10.0.0.4:20001"},
		{"host", "auto", "9090", "10.0.0.4:9090", ""},
		{"none", "alloc", "http", ":8080", ":8080"},
	} {
		a, n := allocWithNetwork(t, row.mode)
		address, port := a.AddressOf(row.asked, "", row.label, n)
		if have := fmt.Sprintf("%s:%d", address, port); have != row.service {
			t.Errorf("%+v: the service is at %s, want %s", row, have, row.service)
		}
		address, port = a.CheckedAt(&Check{AddressMode: row.asked}, "", row.label, n)
		if have := fmt.Sprintf("%s:%d", address, port); row.check != "" && have != row.check {
			t.Errorf("%+v: check address = %s, want %s", row, have, row.check)
		}
	}
	a, n := allocWithNetwork(t, "bridge")
	a.NetworkStatus = nil // not reported yet
	if address, _ := a.AddressOf("alloc", "", "http", n); address != "" {
		t.Errorf("address without a network = %s, want none", address)
	}
}

func TestEnvironmentInBridgeNetwork(t *testing.T) {
	a, n := allocWithNetwork(t, "bridge")
	env := a.TaskScope(n, "t", TaskDirs{}).Env()
	for name, want := range map[string]string{
		"PORT_http": "8080", "HOST_PORT_http": "20001", "ADDR_http": "10.0.0.4:20001", "IP_http": "10.0.0.4",
		"ALLOC_IP_http": "100.64.1.2", "ALLOC_ADDR_http": "100.64.1.2:8080", "ALLOC_INTERFACE_http": "eth0", "ALLOC_PORT_http": "8080",
		"IP_same": "192.168.1.4", "ALLOC_ADDR_same": "100.64.1.2:20002",
	} {
		if env["NOMAD_"+name] != want || env["CLUSTER_"+name] != want {
			t.Errorf("%s is %q, want %q", name, env["NOMAD_"+name], want)
		}
	}
	a, _ = allocWithNetwork(t, "host")
	if _, known := a.TaskScope(n, "t", TaskDirs{}).Env()["NOMAD_ALLOC_IP_http"]; known {
		t.Error("NOMAD_ALLOC_IP_http is set in host network mode")
	}
}

// A port on a host network must not move to another address when the node loses that one, because
// the other could be public.
func TestHostNetworkPortKeepsLostAddress(t *testing.T) {
	a, n := allocWithNetwork(t, "bridge")
	n.NodeResources.NodeNetworks = n.NodeResources.NodeNetworks[:1]
	if ports := a.PortsOn(n); ports[1].HostIP != "192.168.1.4" {
		t.Errorf("the port is at %s, want 192.168.1.4", ports[1].HostIP)
	}
}

func TestNetworkView(t *testing.T) {
	a, n := allocWithNetwork(t, "bridge")
	if have := a.View(n).NetworkStatus; have.Address != "100.64.1.2" || have.InterfaceName != "eth0" || have.DNS == nil {
		t.Errorf("got %+v, want 100.64.1.2 on eth0 with DNS", have)
	}
	a.NetworkStatus = nil
	if have := a.View(n).NetworkStatus; have.Address != "" {
		t.Errorf("before its node reported: %+v, want no address", have)
	}
	if have := n.HostNetworks(); len(have) != 1 || have["lan"] != (HostNetwork{Name: "lan", CIDR: "192.168.1.0/24", Interface: "eth1", Address: "192.168.1.4"}) {
		t.Errorf("got %+v, want only lan at 192.168.1.4 on eth1", have)
	}
}

func TestUnusedNetworkSettingsWarn(t *testing.T) {
	for mode, want := range map[string]int{"bridge": 0, "host": 3, "none": 2} {
		a, _ := allocWithNetwork(t, mode)
		have := strings.Count(a.Job.Warnings().Lines(), "network[0]")
		if have != want {
			t.Errorf("%s: %d warnings, want %d:\n%s", mode, have, want, a.Job.Warnings().Lines())
		}
	}
}

func TestPortExposure(t *testing.T) {
	for address, want := range map[string]Exposure{"127.0.0.1": ExposureHost, "::1": ExposureHost, "10.1.2.3": ExposureLAN, "100.100.1.1": ExposureLAN, "fd00::1": ExposureLAN,
		"::ffff:192.168.1.1": ExposureLAN, "198.51.100.7": ExposurePublic, "2001:db8::1": ExposurePublic, "": "", "x": ""} {
		if have := ExposureOf(address); have != want {
			t.Errorf("%s: %q, want %q", address, have, want)
		}
	}
	for _, row := range []struct {
		mode, driver, network, widest string
		want                          Exposure
	}{
		{"host", "docker", "", "198.51.100.7", ExposureLAN},
		{"host", "raw_exec", "", "198.51.100.7", ExposurePublic},
		{"host", "raw_exec", "", "", ExposureLAN},
		{"host", "raw_exec", "lan", "198.51.100.7", ExposureLAN},
		{"bridge", "docker", "", "198.51.100.7", ExposurePublic},
		{"bridge", "docker", "lan", "198.51.100.7", ExposureLAN},
		{"bridge", "docker", "gone", "198.51.100.7", ""},
		{"none", "docker", "", "198.51.100.7", ExposureNone},
	} {
		a, n := allocWithNetwork(t, row.mode)
		n.Attributes = map[string]string{AttributeWidest: row.widest}
		g := *a.Group()
		g.Tasks = []Task{{Driver: row.driver}}
		if _, have := g.PortOn(&Port{HostNetwork: row.network}, n); have != row.want {
			t.Errorf("%+v: %q, want %q", row, have, row.want)
		}
	}
}

func TestPortMappingWarnsForProcessDrivers(t *testing.T) {
	for _, c := range []struct {
		mode, driver string
		port         Port
		warns        bool
	}{
		{"host", "raw_exec", Port{Label: "http", To: 8080}, true},
		{"", "raw_exec", Port{Label: "http", Value: 80, To: 8080}, true},
		{"", "raw_exec", Port{Label: "http", Value: 8080, To: 8080}, false},
		{"bridge", "raw_exec", Port{Label: "http", To: 8080}, false},
		{"host", "docker", Port{Label: "http", To: 8080}, false},
	} {
		j := &Job{TaskGroups: []TaskGroup{{Name: "g", Networks: []Network{{Mode: c.mode, DynamicPorts: []Port{c.port}}}, Tasks: []Task{{Name: "t", Driver: c.driver}}}}}
		if text := j.Warnings().Lines(); strings.Contains(text, "to = 8080 has no effect") != c.warns {
			t.Errorf("%+v: %s, want warning = %v", c, text, c.warns)
		}
	}
}

func TestUpstreamPortConflictWarns(t *testing.T) {
	for port, warns := range map[int]bool{8080: true, 9002: true, 8081: false} {
		proxy := SidecarProxy{Upstreams: []Upstream{{DestinationName: "db", LocalBindPort: port}}}
		j := &Job{TaskGroups: []TaskGroup{{Name: "g", Networks: []Network{{Mode: "bridge", DynamicPorts: []Port{{Label: "http", To: 8080}}}},
			Services: []Service{{Name: "web", PortLabel: "9002", Connect: &Connect{SidecarService: &SidecarService{Proxy: &proxy}}}}, Tasks: []Task{{Name: "t"}}}}}
		if text := j.Warnings().Lines(); strings.Contains(text, "choose another local_bind_port") != warns {
			t.Errorf("port %d: %s, want warning = %v", port, text, warns)
		}
	}
}
