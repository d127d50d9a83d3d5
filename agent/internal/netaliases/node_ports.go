// This file decides which allocations receive the connections to the node ports of aliases.

package netaliases

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// NodePort is a port that all nodes forward to the members of an alias.
type NodePort struct {
	cluster.TransportPort
	Owner    NodePortOwner
	Rival    NodePortOwner // another alias whose job has the port too, and does not get it; usually zero
	Backends []NodePortBackend
}

// NodePortOwner identifies the alias of a node port, in any network.
type NodePortOwner struct{ Namespace, Alias string }

// NodePortBackend is a member with the port of its alias block that has the node port.
type NodePortBackend struct {
	Addresses []netip.Addr
	Port      cluster.PublishedPort
}

// NodePorts returns all node ports in order. A port belongs to the first job that declares it or, if
// none is known to, to the first alias whose members have it.
func NodePorts(in Input) []NodePort {
	ports := map[cluster.TransportPort]*NodePort{}
	for _, d := range in.DeclaredBlocks {
		owner := NodePortOwner{d.Network.Namespace, d.Alias.Name}
		for _, port := range d.Alias.NodePorts() {
			if p := ports[port]; p == nil {
				ports[port] = &NodePort{TransportPort: port, Owner: owner}
			} else if p.Owner != owner {
				p.Rival = owner
			}
		}
	}
	members := map[cluster.TransportPort][]aliasMember{}
	for _, m := range nodePortMembers(in) {
		owner := NodePortOwner{m.Namespace, m.block.Name}
		for _, port := range m.block.NodePorts() {
			if ports[port] == nil && !m.Stopping {
				ports[port] = &NodePort{TransportPort: port, Owner: owner}
			}
			if p := ports[port]; p != nil && p.Owner == owner {
				members[port] = append(members[port], m)
			}
		}
	}
	var all []NodePort
	for _, port := range lists.Sorted(maps.Keys(ports), cluster.TransportPort.Compare) {
		p := ports[port]
		for _, m := range best(members[port], nil) {
			at := slices.IndexFunc(m.block.Ports, func(own cluster.PublishedPort) bool {
				return own.UDP == port.UDP && slices.Contains(own.NodePorts, port.Port)
			})
			p.Backends = append(p.Backends, NodePortBackend{m.Addresses, m.block.Ports[at]})
		}
		all = append(all, *p)
	}
	return all
}

// nodePortMembers returns the members of aliases with node ports, ordered by namespace and alias.
func nodePortMembers(in Input) (all []aliasMember) {
	add := func(e *cluster.NetworkEndpoint, suspect bool) {
		for _, block := range e.Blocks {
			if len(e.Addresses) > 0 && len(block.NodePorts()) > 0 {
				all = append(all, aliasMember{e, block, suspect})
			}
		}
	}
	for _, e := range in.Catalog.NodePortEndpoints() {
		if e.Node != in.Self {
			add(e.NetworkEndpoint, e.Suspect)
		}
	}
	for i := range in.Local {
		add(&in.Local[i], false)
	}
	lists.SortStable(all, func(a, b aliasMember) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.block.Name, b.block.Name))
	})
	return all
}
