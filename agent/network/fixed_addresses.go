// This file computes the address translation for fixed addresses in named networks. Allocations are
// routed by their node's subnet, so a fixed address exists only as the members of its network see it.
// Networks can therefore use the same addresses as each other, or as the LAN.

package network

import (
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// FixedAddress is the fixed IPv4 address of a member of a named network.
type FixedAddress struct {
	Fixed  netip.Addr
	Actual netip.Addr // the allocation's address in its node's subnet
}

// The maps of the fixed address table, which exist only for IPv4.
const (
	mapDestinations = "destinations" // a local allocation's address and a fixed address → the actual address
	mapSources      = "sources"      // a member's actual address and a local allocation's → the member's fixed address
	mapStandby      = "standby"      // those of mapSources whose fixed address leads to another member
)

// memberSubnet is the subnet of one of a local allocation's named networks.
type memberSubnet struct {
	member netip.Addr
	subnet netip.Prefix
}

// fixedAddresses returns the allocation's own fixed addresses. m can be nil.
func (m *Membership) fixedAddresses() (all []netip.Addr) {
	if m == nil {
		return nil
	}
	for _, a := range m.Attachments {
		if fixed := a.FixedAddress(); fixed.IsValid() {
			all = append(all, fixed)
		}
	}
	return all
}

// subnets returns the subnets of the allocation's networks. m can be nil.
func (m *Membership) subnets() (all []netip.Prefix) {
	if m == nil {
		return nil
	}
	for _, a := range m.Attachments {
		if subnet, err := netip.ParsePrefix(a.Subnet); err == nil {
			all = append(all, subnet)
		}
	}
	return all
}

// fixedAddressRules returns the elements and the subnets of the fixed address table. Where two entries
// conflict, the allocation's first network and that network's first member win.
func fixedAddressRules(records map[cluster.ID]networkRecord, fixed map[cluster.NetworkName][]FixedAddress) (elements map[elementKey]elementValue, subnets []memberSubnet) {
	elements = map[elementKey]elementValue{}
	// add reports whether the pair of addresses now maps to the given one.
	add := func(set string, source, destination, to netip.Addr) bool {
		key := pairKey(set, source, destination)
		if _, taken := elements[key]; !taken {
			elements[key] = elementValue{value: addrBytes(to)}
		}
		return elements[key].value == addrBytes(to)
	}
	for _, r := range sortedByCreation(records) {
		if r.Membership == nil || len(r.Addresses) == 0 || !r.Addresses[0].Is4() {
			continue
		}
		own, ownFixed := r.Addresses[0], r.Membership.fixedAddresses()
		for _, subnet := range r.Membership.subnets() {
			subnets = append(subnets, memberSubnet{own, subnet})
		}
		for _, a := range r.Membership.Attachments {
			for _, peer := range fixed[cluster.NetworkName{Namespace: r.Membership.Namespace, Name: a.Name}] {
				if !slices.Contains(ownFixed, peer.Fixed) { // not the allocation itself, nor the one that it replaces
					holds := add(mapDestinations, own, peer.Fixed, peer.Actual)
					if add(mapSources, peer.Actual, own, peer.Fixed) && !holds {
						add(mapStandby, peer.Actual, own, peer.Fixed)
					}
				}
			}
		}
	}
	return elements, subnets
}

// pairKey returns the key for packets from source to destination in one of the table's maps.
func pairKey(set string, source, destination netip.Addr) elementKey {
	return elementKey{familySet(set, source), addrBytes(source) + addrBytes(destination)}
}

// movedFixedAddresses returns the allocations that a fixed address no longer leads to. inUse reports
// whether a caller still exists.
func movedFixedAddresses(before, after map[elementKey]elementValue, inUse func(netip.Addr) bool) (all []serviceBackend) {
	for _, at := range diffKeys(before, after) {
		if caller, _ := netip.AddrFromSlice([]byte(at.key[:4])); at.set == mapDestinations+"4" && inUse(caller) {
			fixed, _ := netip.AddrFromSlice([]byte(at.key[4:]))
			actual, _ := netip.AddrFromSlice([]byte(before[at].value))
			all = append(all, serviceBackend{fixed, netip.AddrPortFrom(actual, 0)})
		}
	}
	return all
}
