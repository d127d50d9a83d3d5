package cluster

import (
	"cmp"
	"net/netip"
	"slices"
)

// Reach is who can reach a port, as far as addresses tell: a firewall may let fewer through.
type Reach string

// The kinds of reach; "" is not known.
const (
	ReachNobody    Reach = "nobody"
	ReachMachine   Reach = "this machine"
	ReachCluster   Reach = "the cluster" // the cluster's nodes, and what runs on them
	ReachLAN       Reach = "the LAN"     // whoever is in a private network with the node
	ReachEverybody Reach = "everybody"
)

var exposureOrder = []Reach{"", ReachNobody, ReachMachine, ReachCluster, ReachLAN, ReachEverybody}

// Wider is the one of the two that lets more in.
func (r Reach) Wider(other Reach) Reach {
	return slices.MaxFunc([]Reach{r, other}, func(a, b Reach) int {
		return cmp.Compare(slices.Index(exposureOrder, a), slices.Index(exposureOrder, b))
	})
}

// sharedAddressSpace is of carriers and of private networks over others, and as closed as a private one.
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// ReachOf is who can reach an address, "" if it is none.
func ReachOf(address string) Reach {
	ip, err := netip.ParseAddr(address)
	switch ip = ip.Unmap(); {
	case err != nil:
		return ""
	case ip.IsLoopback():
		return ReachMachine
	case ip.IsPrivate(), ip.IsLinkLocalUnicast(), sharedAddressSpace.Contains(ip):
		return ReachLAN
	}
	return ReachEverybody
}

// AttributeWidest is the attribute of a node that has the address of its machine which most can reach.
const AttributeWidest = "unique.network.widest-address"

// Listens reports whether programs of the group listen on their machine itself, at the addresses that they choose: then a port may be at fewer than PortOn says.
func (g *TaskGroup) Listens() bool {
	return !g.OwnNetwork() && slices.ContainsFunc(g.Tasks, func(t Task) bool { return !t.HasImage() })
}

// PortOn is where a port of the group is on a node, and who can reach it there. The address is "" where the node has none for it.
func (g *TaskGroup) PortOn(p *Port, n *Node) (address string, reach Reach) {
	if name := p.NetworkOn(n); name != "" {
		network, _ := n.HostNetwork(name)
		return network.Address, ReachOf(network.Address)
	}
	address, reach = n.Address(), ReachOf(n.Address())
	// Containers in their engine's network are published at that address. All others are, or may be, at every address of the machine.
	if g.OwnNetwork() || g.Listens() {
		reach = reach.Wider(ReachOf(n.Attributes[AttributeWidest]))
	}
	if g.networkMode() == NetworkNone {
		reach = ReachNobody
	}
	return address, reach
}
