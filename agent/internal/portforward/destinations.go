// This file decides which addresses a port of an allocation stands for.

package portforward

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// destination is an address to connect to.
type destination struct {
	namespace string // the path of a network namespace, or "" for the host's
	address   netip.AddrPort
}

var loopback4, loopback6 = netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()

// destinations returns the addresses to try for a port number or label, in order. agentPorts are the
// host ports of the agent itself. They are refused even if a job declares them, because the agent
// would take its own connection for one from root.
func destinations(networks work.AllocNetworks, port string, agentPorts []int, canEnter func(namespace string) bool) ([]destination, error) {
	var declared *cluster.AllocatedPort
	var inside uint16
	if number, err := strconv.ParseUint(port, 10, 16); err == nil && number > 0 {
		inside = uint16(number)
		declared = cmp.Or(
			findPort(networks.Ports, func(p cluster.AllocatedPort) bool { return p.Value == int32(number) }),
			findPort(networks.Ports, func(p cluster.AllocatedPort) bool { return p.To == int32(number) }))
	} else if declared = findPort(networks.Ports, func(p cluster.AllocatedPort) bool { return p.Label == port }); declared != nil {
		inside = uint16(cmp.Or(max(declared.To, 0), declared.Value))
	} else {
		return nil, cluster.Errorf(cluster.CodeInvalid, "it is neither a port number nor a port label of the allocation, %s", describePorts(networks.Ports))
	}
	if slices.Contains(networks.Upstreams, inside) {
		return nil, cluster.Errorf(cluster.CodeInvalid, "it is an upstream, which leads to another service: forward to that service instead")
	}

	var all []destination
	add := func(namespace string, port uint16, addresses ...netip.Addr) {
		for _, address := range addresses {
			d := destination{namespace, netip.AddrPortFrom(address, port)}
			if address.IsValid() && !slices.Contains(all, d) && (namespace != "" || !slices.Contains(agentPorts, int(port))) {
				all = append(all, d)
			}
		}
	}
	for _, n := range networks.Isolated {
		target := inside
		if declared != nil && declared.Label == port { // the container's own port_map may apply
			if i := slices.IndexFunc(n.Published, func(p driver.PublishedPort) bool { return int32(p.Host.Port()) == declared.Value }); i >= 0 {
				target = n.Published[i].Port
			}
		}
		if n.Namespace != "" && canEnter(n.Namespace) {
			add(n.Namespace, target, slices.Concat([]netip.Addr{loopback4}, n.Addresses, []netip.Addr{loopback6})...)
			continue
		}
		for _, p := range n.Published {
			if address := p.Host.Addr(); p.Port == target && address.IsValid() && !address.IsUnspecified() {
				add("", p.Host.Port(), address)
			} else if p.Port == target {
				add("", p.Host.Port(), loopback4)
			}
		}
	}
	if networks.Host && declared != nil {
		address, _ := netip.ParseAddr(declared.HostIP)
		add("", uint16(declared.Value), address)
		if !declared.Named { // otherwise the number may be another allocation's on other addresses
			add("", uint16(declared.Value), loopback4, loopback6)
		}
	}
	switch {
	case len(all) > 0:
		return all, nil
	case declared != nil && slices.Contains(agentPorts, int(declared.Value)):
		return nil, cluster.Errorf(cluster.CodeInvalid, "it is a port of the node's agent")
	case networks.Host:
		return nil, cluster.Errorf(cluster.CodeInvalid, "on the host network, only the ports in the job's network block can be reached, %s", describePorts(networks.Ports))
	}
	return nil, cluster.Errorf(cluster.CodeRejected, "the node's agent cannot enter the task's network, so only published ports can be reached: publish the port, or run the agent as root on the container's host")
}

func findPort(ports []cluster.AllocatedPort, matches func(cluster.AllocatedPort) bool) *cluster.AllocatedPort {
	if i := slices.IndexFunc(ports, matches); i >= 0 {
		return &ports[i]
	}
	return nil
}

// describePorts returns the end of an error message.
func describePorts(ports []cluster.AllocatedPort) string {
	var names []string
	for _, p := range ports {
		names = append(names, fmt.Sprintf("%s (%d)", p.Label, cmp.Or(max(p.To, 0), p.Value)))
	}
	if len(names) == 0 {
		return "and it declares none"
	}
	return "and its ports are " + strings.Join(names, ", ")
}
