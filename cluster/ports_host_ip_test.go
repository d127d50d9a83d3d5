package cluster

import (
	"strings"
	"testing"
)

func TestHostIPAndProtocolAreValidated(t *testing.T) {
	port := func(address, protocol string) Port {
		return Port{Value: 53, To: 53, HostIP: address, Protocol: protocol}
	}
	const taken = "already reserved"
	for name, c := range map[string]struct {
		mode  string
		ports []Port
		want  string // "": valid
	}{
		"two protocols":          {"bridge", []Port{port("", "tcp"), port("", "udp")}, ""},
		"two addresses":          {"bridge", []Port{port("127.0.0.1", ""), port("::1", "")}, ""},
		"both wildcards":         {"bridge", []Port{port("0.0.0.0", ""), port("::", "")}, ""},
		"one protocol and both":  {"bridge", []Port{port("", "tcp"), port("", "")}, taken},
		"one address and all":    {"bridge", []Port{port("127.0.0.1", "tcp"), port("0.0.0.0", "tcp")}, taken},
		"one address, two forms": {"bridge", []Port{port("::1", ""), port("0::1", "")}, taken},
		"host name":              {"bridge", []Port{port("localhost", "")}, "not an IP address"},
		"host network":           {"bridge", []Port{{HostIP: "127.0.0.1", HostNetwork: "lan"}}, "remove one"},
		"address in host mode":   {"host", []Port{port("127.0.0.1", "")}, "host_ip requires a bridge network"},
		"protocol in host mode":  {"host", []Port{port("", "udp")}, "protocol requires a bridge network"},
	} {
		for i := range c.ports {
			c.ports[i].Label = string(rune('a' + i))
		}
		v := &validator{}
		v.networks("", &TaskGroup{Networks: []Network{{Mode: c.mode, ReservedPorts: c.ports}}})
		if c.want == "" && len(v.problems) > 0 || c.want != "" && (len(v.problems) != 1 || !strings.Contains(v.problems[0].Text, c.want)) {
			t.Errorf("%s: problems are %v, want %q", name, v.problems, c.want)
		}
	}
}

func TestPortOnLoopbackIsNotAdvertised(t *testing.T) {
	port := Port{Label: "http", Value: 8080, To: 80, HostIP: "127.0.0.1"}
	job := &Job{TaskGroups: []TaskGroup{{Name: "web", Networks: []Network{{Mode: NetworkBridge, ReservedPorts: []Port{port}}}}}}
	a := &Allocation{Job: job, TaskGroup: "web", NetworkStatus: &AllocNetwork{Address: "10.200.0.2"},
		Ports: []AllocatedPort{{Label: "http", HostIP: "127.0.0.1", Value: 8080, To: 80, Named: true}}}
	if address, number := a.AddressOf(AddressAuto, "", "http", nil); address != "10.200.0.2" || number != 80 {
		t.Errorf("the service is at %s:%d, want 10.200.0.2:80", address, number)
	}
	n := &Node{Attributes: map[string]string{AttributeWidest: "203.0.113.1"}}
	if address, reach := a.Group().PortOn(&port, n); address != "127.0.0.1" || reach != ExposureHost {
		t.Errorf("the port is on %s for %s, want 127.0.0.1 for the host", address, reach)
	}
}
