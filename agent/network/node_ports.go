// This file computes the rules for node ports, which lead to allocations on all nodes.

package network

import (
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// NodePort is a port on all addresses of this node that is load balanced over allocations.
type NodePort struct {
	cluster.TransportPort
	Backends []NodePortBackend // of both address families; each serves the node's addresses of its own
	Sticky   bool              // the client's address selects the backend
}

// NodePortBackend is an address behind a node port.
type NodePortBackend struct {
	netip.AddrPort
	Restricted bool // only the clients in From may connect; see cluster.PublishedPort
	From       [][2]netip.Addr
}

// NodePortSources returns the addresses from which a node with that subnet forwards the clients of its node
// ports to other nodes. They are not the node's own, which network policies always allow, and no allocation
// gets them.
func NodePortSources(subnet cluster.Subnet) (all []netip.Addr) {
	for _, p := range subnet.Prefixes() {
		last := nthAddr(p, 1<<min(p.Addr().BitLen()-p.Bits(), 16)-1)
		if last.Is4() && !subnet.Range.IPv4.Contains(last.Next()) { // allocations take it for their broadcast address
			last = p.Addr()
		}
		all = append(all, last)
	}
	return all
}

// mapNodePorts maps a port, protocol and turn to a backend's address and port. The node port table also
// has setServed, setSticky and setPaused, with ports and protocols.
const mapNodePorts = "backends"

// portKey encodes a port and its protocol for a concatenation.
func portKey(p cluster.TransportPort) string {
	return portBytes(p.Port) + padding + Port{Protocol: p.Protocol()}.protocols()[0]
}

// endpoints returns the backends of one address family.
func (p *NodePort) endpoints(ipv6 bool) (all []netip.AddrPort) {
	for _, b := range p.Backends {
		if b.Addr().Is6() == ipv6 {
			all = append(all, b.AddrPort)
		}
	}
	return all
}

// nodePortElements returns the elements that the node port table must contain.
func nodePortElements(ports []NodePort, salt string) map[elementKey]elementValue {
	all := map[elementKey]elementValue{}
	for _, p := range ports {
		all[elementKey{setServed, portKey(p.TransportPort)}] = elementValue{}
		if p.Sticky {
			all[elementKey{setSticky, portKey(p.TransportPort)}] = elementValue{}
		}
		for _, ipv6 := range []bool{false, true} {
			for slot, to := range assignSlots(p.endpoints(ipv6), salt) {
				if to.IsValid() {
					all[elementKey{familySet(mapNodePorts, to.Addr()), portKey(p.TransportPort) + turnBytes(slot)}] = elementValue{value: endpointBytes(to)}
				}
			}
		}
	}
	return all
}

// restrictedBackends returns the ports with only those backends on other nodes whose clients this node must
// check. Each port without such a backend is left out.
func restrictedBackends(ports []NodePort, local []netip.Prefix) (all []NodePort) {
	for _, p := range ports {
		p.Backends = slices.DeleteFunc(slices.Clone(p.Backends), func(b NodePortBackend) bool {
			return !b.Restricted || slices.ContainsFunc(local, func(subnet netip.Prefix) bool { return subnet.Contains(b.Addr()) })
		})
		if len(p.Backends) > 0 {
			all = append(all, p)
		}
	}
	return all
}

func anySticky(ports []NodePort) bool {
	return slices.ContainsFunc(ports, func(p NodePort) bool { return p.Sticky })
}

func findNodePort(ports []NodePort, port cluster.TransportPort) *NodePort {
	if i := slices.IndexFunc(ports, func(p NodePort) bool { return p.TransportPort == port }); i >= 0 {
		return &ports[i]
	}
	return nil
}

// leadsTo reports whether the port, which can be nil, has the backend.
func (p *NodePort) leadsTo(backend netip.AddrPort) bool {
	return p != nil && slices.ContainsFunc(p.Backends, func(b NodePortBackend) bool { return b.AddrPort == backend })
}

// emptiedNodePorts returns the elements of setPaused for the ports that just lost their last backend.
func emptiedNodePorts(before, after []NodePort) map[elementKey]elementValue {
	all := map[elementKey]elementValue{}
	for _, p := range after {
		if old := findNodePort(before, p.TransportPort); old != nil && len(old.Backends) > 0 && len(p.Backends) == 0 {
			all[elementKey{setPaused, portKey(p.TransportPort)}] = elementValue{}
		}
	}
	return all
}

// nodePortBackend identifies a backend of any node port among the backends of services.
func nodePortBackend(at netip.AddrPort) serviceBackend { return serviceBackend{at: at} }
