package scheduler

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestPortsWithHostIPAndProtocol(t *testing.T) {
	port := func(value int, address, protocol string) cluster.Port {
		return cluster.Port{Label: "p", Value: value, HostIP: address, Protocol: protocol}
	}
	node := &cluster.Node{Attributes: map[string]string{cluster.AttributeAddresses: "10.0.0.1,10.9.0.1", cluster.AttributeIngressPorts: "443/tcp,10.0.0.1:25"}}
	node.NodeResources.NodeNetworks = []cluster.NodeNetwork{{Addresses: []cluster.NodeAddress{{Alias: cluster.DefaultHostNetwork, Address: "10.0.0.1"}}}}
	node.NodeResources.MinDynamicPort, node.NodeResources.MaxDynamicPort = 20000, 20000
	used := Node{Node: node}.withPorts([]cluster.AllocatedPort{{HostIP: "10.0.0.1", Value: 80}, {HostIP: "127.0.0.1", Value: 81, Named: true}})
	for name, c := range map[string]struct {
		ports []cluster.Port
		want  string
	}{
		"loopback":                      {[]cluster.Port{port(90, "127.0.0.1", "")}, "127.0.0.1:90"},
		"all addresses":                 {[]cluster.Port{port(90, "0.0.0.0", "")}, "10.0.0.1:90"},
		"dynamic":                       {[]cluster.Port{port(0, "::1", "")}, "::1:20000"},
		"two protocols":                 {[]cluster.Port{port(53, "", "tcp"), port(53, "", "udp")}, "10.0.0.1:53 10.0.0.1:53"},
		"two addresses":                 {[]cluster.Port{port(53, "127.0.0.1", ""), port(53, "10.9.0.1", "")}, "127.0.0.1:53 10.9.0.1:53"},
		"taken on all addresses":        {[]cluster.Port{port(80, "127.0.0.1", "")}, collision("p", 80)},
		"taken on one of all addresses": {[]cluster.Port{port(81, "", "")}, collision("p", 81)},
		"taken on the address":          {[]cluster.Port{port(81, "127.0.0.1", "")}, collision("p", 81)},
		"taken on another address":      {[]cluster.Port{port(81, "10.0.0.1", "")}, "10.0.0.1:81"},
		"ingress":                       {[]cluster.Port{port(443, "", "")}, collision("p", 443)},
		"ingress, one address":          {[]cluster.Port{port(443, "127.0.0.1", "tcp")}, collision("p", 443)},
		"ingress, other protocol":       {[]cluster.Port{port(443, "", "udp")}, "10.0.0.1:443"},
		"ingress on one address":        {[]cluster.Port{port(25, "", "udp")}, collision("p", 25)},
		"ingress on another address":    {[]cluster.Port{port(25, "10.9.0.1", "")}, "10.9.0.1:25"},
		"unknown address":               {[]cluster.Port{port(90, "10.9.0.2", "")}, "missing host IP 10.9.0.2"},
	} {
		g := &cluster.TaskGroup{Networks: []cluster.Network{{Mode: cluster.NetworkBridge, ReservedPorts: c.ports}}}
		filter, assigner := newNodeFilter(&cluster.Job{}, g), newPortAssigner(g, nil)
		filter.shared = nil // of the node's features
		got := filter.rejects(node).Key()
		if lack := assigner.lacks(&used); got == "" && !lack.none() {
			got = lack.reason().Key()
		}
		if got == "" {
			place := Placement{Ports: assigner.assign(used, [16]byte{}, 0)}
			for _, p := range place.Ports {
				got += fmt.Sprintf(" %s:%d", p.HostIP, p.Value)
			}
			got += used.Lacks(&place)
		}
		if got = strings.TrimSpace(got); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
