// This file implements host_ip and protocol, which restrict a published port in bridge mode, and the
// ports that a node's ingress occupies.

package cluster

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// AttributeAddresses is the node attribute that lists the host's IP addresses, separated by commas. It
// omits loopback and link-local addresses.
const AttributeAddresses = "unique.network.addresses"

// AttributeIngressPorts is the node attribute that lists the sockets of its ingress, such as
// "80/tcp,192.0.2.1:53/udp,5432". An entry without an address or protocol stands for all.
const AttributeIngressPorts = "unique.cluster.ingress_ports"

// BindAddress returns the only address that the port is published on, or the zero value if host_ip is
// unset or selects all addresses.
func (p *Port) BindAddress() netip.Addr {
	if p.HostIP == "" {
		return netip.Addr{}
	}
	address, err := netip.ParseAddr(p.HostIP)
	if address = address.Unmap(); err != nil || address.IsUnspecified() {
		return netip.Addr{}
	}
	return address
}

// CanPublishOn reports whether the node has the address.
func (n *Node) CanPublishOn(address netip.Addr) bool {
	return address.IsLoopback() || n.hasAddress(address.String()) || slices.Contains(strings.Split(n.Attributes[AttributeAddresses], ","), address.String())
}

// NoHostIP returns the placement failure reason for a node that lacks a port's host_ip.
func NoHostIP(address netip.Addr) string { return reasonMissingAddress + address.String() }

// SharesDefaultPorts reports whether a port that is bound to one address of the node conflicts with the
// same port on the default network. Only the other addresses of host networks have separate ports.
func (n *Node) SharesDefaultPorts(address string) bool {
	return address == n.Address() || !n.hasAddress(address)
}

// IngressUses reports whether the node's ingress listens where a port in bridge mode would be
// published. The zero address and the empty protocol stand for all.
func (n *Node) IngressUses(address netip.Addr, port int, protocol string) bool {
	for entry := range strings.SplitSeq(n.Attributes[AttributeIngressPorts], ",") {
		socket, used, _ := strings.Cut(entry, "/")
		if !protocolsOverlap(protocol, used) {
			continue
		}
		if at, err := netip.ParseAddrPort(socket); err == nil {
			if int(at.Port()) == port && (!address.IsValid() || at.Addr().Unmap() == address) {
				return true
			}
		} else if socket == strconv.Itoa(port) {
			return true
		}
	}
	return false
}

func protocolsOverlap(a, b string) bool { return a == "" || b == "" || a == b }

// conflictsWith reports whether two ports of a group cannot have the same static number.
func (p *Port) conflictsWith(other *Port) bool {
	a, b := p.BindAddress(), other.BindAddress()
	switch {
	case !protocolsOverlap(p.Protocol, other.Protocol):
		return false
	case a.IsValid() && b.IsValid():
		return a == b
	case !a.IsValid() && !b.IsValid() && p.HostIP != "" && other.HostIP != "" && p.HostIP != other.HostIP: // 0.0.0.0 and ::
		return p.To != other.To
	}
	return true
}

// RequestedPort returns the port block of the group's network with that label, or nil.
func (g *TaskGroup) RequestedPort(label string) *Port {
	for i := range g.Networks {
		for _, ports := range [][]Port{g.Networks[i].ReservedPorts, g.Networks[i].DynamicPorts} {
			if at := slices.IndexFunc(ports, func(p Port) bool { return p.Label == label }); at >= 0 {
				return &ports[at]
			}
		}
	}
	return nil
}

// publishesOnLoopback reports whether host_ip hides the port with that label from other hosts.
func (g *TaskGroup) publishesOnLoopback(label string) bool {
	p := g.RequestedPort(label)
	return p != nil && p.BindAddress().IsLoopback()
}

// portRestrictions checks host_ip and protocol. allowed is set for the ports of a group in bridge mode.
func (v *validator) portRestrictions(at Path, n *Network, allowed bool) {
	const advice = `requires a bridge network: declare the port in the group's network block, with mode = "bridge"`
	for _, p := range slices.Concat(n.ReservedPorts, n.DynamicPorts) {
		where := at.Label("port", p.Label)
		v.check(p.Protocol == "" || allowed, where.Field("protocol"), "protocol "+advice)
		if p.HostIP == "" {
			continue
		}
		address, err := netip.ParseAddr(p.HostIP)
		v.check(allowed, where.Field("host_ip"), "host_ip "+advice)
		v.check(err == nil && address.Zone() == "" && !address.IsMulticast() && !address.IsLinkLocalUnicast(), where.Field("host_ip"),
			"host_ip %s is not an IP address that a port can be published on: use one of a node's, 127.0.0.1 or 0.0.0.0", quote(p.HostIP))
		v.check(p.HostNetwork == "" || p.HostNetwork == DefaultHostNetwork, where.Field("host_ip"), "host_ip and host_network both select an address: remove one")
	}
}
