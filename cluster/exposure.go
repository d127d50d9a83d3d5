package cluster

import (
	"cmp"
	"net/netip"
	"slices"
)

// Exposure is the exposure of a port, judged by its address alone. A firewall can restrict it further.
type Exposure string

// Exposure levels. "" means unknown.
const (
	ExposureNone    Exposure = "nobody"
	ExposureHost    Exposure = "this machine"
	ExposureCluster Exposure = "the cluster" // the cluster's nodes and their allocations
	ExposureLAN     Exposure = "the LAN"     // hosts in a private network with the node
	ExposurePublic  Exposure = "everybody"
)

var exposureOrder = []Exposure{"", ExposureNone, ExposureHost, ExposureCluster, ExposureLAN, ExposurePublic}

// Wider returns the greater of the two exposures.
func (e Exposure) Wider(other Exposure) Exposure {
	return slices.MaxFunc([]Exposure{e, other}, func(a, b Exposure) int {
		return cmp.Compare(slices.Index(exposureOrder, a), slices.Index(exposureOrder, b))
	})
}

// sharedAddressSpace is used by carrier-grade NAT and overlay VPNs, and counts as private.
var sharedAddressSpace = netip.MustParsePrefix("100.64.0.0/10")

// ExposureOf returns the exposure of an IP address, or "" if it is invalid.
func ExposureOf(address string) Exposure {
	ip, err := netip.ParseAddr(address)
	switch ip = ip.Unmap(); {
	case err != nil:
		return ""
	case ip.IsLoopback():
		return ExposureHost
	case ip.IsPrivate(), ip.IsLinkLocalUnicast(), sharedAddressSpace.Contains(ip):
		return ExposureLAN
	}
	return ExposurePublic
}

// AttributeWidest is the node attribute that holds the host's most exposed address.
const AttributeWidest = "unique.network.widest-address"

// Listens reports whether the group has processes that listen directly on the host. They choose
// their own addresses, so a port can be less exposed than PortOn reports.
func (g *TaskGroup) Listens() bool {
	return !g.OwnNetwork() && slices.ContainsFunc(g.Tasks, func(t Task) bool { return !t.HasImage() })
}

// PortOn returns the address and the exposure of a group's port on a node. The address is "" if the
// node has none for it.
func (g *TaskGroup) PortOn(p *Port, n *Node) (address string, reach Exposure) {
	if bind := p.BindAddress(); bind.IsValid() {
		return bind.String(), ExposureOf(bind.String())
	}
	if name := p.NetworkOn(n); name != "" {
		network, _ := n.HostNetwork(name)
		return network.Address, ExposureOf(network.Address)
	}
	address, reach = n.Address(), ExposureOf(n.Address())
	// Containers in Docker's network are published on that address only. All others can be reached
	// on every address of the host.
	if g.OwnNetwork() || g.Listens() {
		reach = reach.Wider(ExposureOf(n.Attributes[AttributeWidest]))
	}
	if g.networkMode() == NetworkNone {
		reach = ExposureNone
	}
	return address, reach
}
