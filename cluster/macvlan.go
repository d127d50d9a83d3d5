// This file defines macvlan interfaces, which give an allocation its own address on a LAN.

package cluster

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/cluster/cluster/internal/policy/containerpolicy"
)

// AttributeInterfaces is the node attribute that lists the Ethernet interfaces that are up, separated
// by commas.
const AttributeInterfaces = "unique.network.interfaces"

// Macvlan gives the group its own MAC address and IPv4 address on a LAN. Network policies do not apply
// to it. The group's count must be at most 1.
type Macvlan struct {
	// Parent is the node's interface on the LAN, such as eth0.
	Parent string `hcl:"parent,required"`
	// Address is the IPv4 address with the LAN's prefix length, such as 192.168.1.50/24.
	Address string `hcl:"address,required"`
	// Gateway is the LAN's router. If it is set, connections that leave the cluster go through it.
	Gateway string `hcl:"gateway"`
	// MACAddress is the interface's MAC address. The default is 02:42 followed by the IPv4 address.
	MACAddress string `hcl:"mac_address"`
}

// Prefix returns Address, or the zero value unless that is an IPv4 address with a prefix length.
func (m Macvlan) Prefix() netip.Prefix {
	if p, _ := netip.ParsePrefix(m.Address); p.Addr().Is4() {
		return p
	}
	return netip.Prefix{}
}

// MAC returns the interface's MAC address, or nil if the block is invalid.
func (m Macvlan) MAC() net.HardwareAddr {
	if m.MACAddress == "" && m.Prefix().IsValid() {
		return append(net.HardwareAddr{0x02, 0x42}, m.Prefix().Addr().AsSlice()...)
	}
	if mac, _ := net.ParseMAC(m.MACAddress); len(mac) == 6 && mac[0]&1 == 0 && slices.Max(mac) != 0 {
		return mac
	}
	return nil
}

// Macvlans returns the group's interfaces on LANs.
func (g *TaskGroup) Macvlans() []Macvlan {
	if g.networkMode() != NetworkBridge {
		return nil
	}
	return g.Networks[0].Macvlans
}

// CheckMacvlan returns why the node does not allow a namespace a macvlan interface, or nil. It does
// not check that the parent exists.
func (n *Node) CheckMacvlan(namespace, parent string) error {
	if p := checkMacvlanAllowed(parent, nodeDriver{n, "docker", namespace}); p != (optionProblem{}) {
		return fmt.Errorf("%s on this node: see `cluster node allowances`", p.detail)
	}
	return nil
}

// checkMacvlanAllowed applies the settings of the container runtime to the tasks of all drivers.
func checkMacvlanAllowed(parent string, d nodeDriver) optionProblem {
	d.name = "docker"
	if d.attribute(AttributePrivileged) == "true" || d.allows(privilegedPermission) {
		return optionProblem{}
	}
	return d.unlessAllowed(containerpolicy.Permission{Kind: containerpolicy.Macvlan, Value: parent}, d.notAllowed("macvlan on "+parent, "allow_privileged = true"))
}

func checkMacvlanParent(parent string, d nodeDriver) optionProblem {
	all := strings.Split(d.node.Attributes[AttributeInterfaces], ",")
	return when(!slices.Contains(all, parent), newOptionProblem(fmt.Sprintf("the macvlan parent %.20s is missing or down", parent),
		"use an interface in the node's attribute "+AttributeInterfaces+", or create the VLAN interface on the host"))
}

const maxMacvlans = 8

func (v *validator) macvlans(at Path, g *TaskGroup) {
	others := slices.Clone(g.Networks[min(1, len(g.Networks)):])
	for i := range g.Tasks {
		others = append(others, g.Tasks[i].Resources.Networks...)
	}
	v.check(!slices.ContainsFunc(others, func(n Network) bool { return len(n.Macvlans) > 0 }), at, "macvlan is only allowed in the group's first network block: move it there")
	if len(g.Networks) == 0 || len(g.Networks[0].Macvlans) == 0 {
		return
	}
	all, at := g.Networks[0].Macvlans, at.Index("network", 0)
	if len(all) > maxMacvlans {
		v.check(false, at, "the group has %d macvlan blocks; the limit is %d", len(all), maxMacvlans)
		return
	}
	v.check(g.networkMode() == NetworkBridge, at.Index("macvlan", 0), `macvlan requires a bridge network: set mode = "bridge"`)
	v.check(g.Count <= 1 && !v.job.IsSystem() && (g.Update == nil || g.Update.Canary == 0), at.Index("macvlan", 0),
		"several allocations cannot share the address of a macvlan block: use count = 1 without canaries, in a service or batch job")
	for i, m := range all {
		at, prefix := at.Index("macvlan", i), m.Prefix()
		v.check(containerpolicy.IsInterfaceName(m.Parent), at.Field("parent"), "parent %s is not the name of an interface, such as eth0", quote(m.Parent))
		if !prefix.Addr().IsGlobalUnicast() || prefix.Bits() < 8 || prefix.Bits() > 30 || prefix == prefix.Masked() {
			v.check(false, at.Field("address"), "address %s is invalid: use the IPv4 address of a host with a prefix length of 8 to 30, such as 192.168.1.50/24", quote(m.Address))
			continue
		}
		gateway, _ := netip.ParseAddr(m.Gateway)
		v.check(m.Gateway == "" || prefix.Contains(gateway) && gateway != prefix.Addr(), at.Field("gateway"), "gateway %s is not another address in %s", quote(m.Gateway), prefix.Masked())
		v.check(m.MAC() != nil, at.Field("mac_address"), "mac_address %s is not a unicast MAC address, such as 02:00:00:00:00:01", quote(m.MACAddress))
		v.check(!slices.ContainsFunc(all[:i], func(other Macvlan) bool { return other.Prefix().Overlaps(prefix) }), at.Field("address"),
			"another macvlan block is in the subnet %s: remove one", prefix.Masked())
	}
}
