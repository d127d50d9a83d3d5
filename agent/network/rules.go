// This file computes the NAT table's elements and the port proxies from the network records.

package network

import (
	"cmp"
	"encoding/binary"
	"maps"
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// networkRecord is the desired state of a network, as stored in the allocation's file.
type networkRecord struct {
	Spec
	Since     int64        // creation time; if two networks want the same node port, the later one wins
	Addresses []netip.Addr // empty if Closed is set
}

// The sets and maps of the NAT table, each once for IPv4 and once for IPv6. The rules that use them
// never change.
const (
	setAllocAddrs = "addresses" // allocation addresses, masqueraded on outbound traffic
	// (address, same address): masquerade an allocation that calls its own published port
	setHairpin       = "itself"
	mapPorts         = "ports"      // node address, port and protocol → allocation address and port
	mapWildcardPorts = "everywhere" // port and protocol on any node address → allocation address and port
	setIsolated      = "apart"      // interfaces that did not forward before; traffic between them stays blocked
)

// elementKey identifies an element of an nftables set or map.
type elementKey struct {
	set string // including the family suffix, 4 or 6
	key string // in the kernel's encoding
}

// elementValue is the data of an element.
type elementValue struct {
	value   string // in the kernel's encoding; "" in a plain set
	comment string // shown by nft list
}

// proxySocket is where a port proxy listens.
type proxySocket struct {
	netip.AddrPort
	protocol string // as in Port
}

// proxyTarget is the destination of a port proxy.
type proxyTarget struct {
	To    netip.AddrPort
	Alloc cluster.ID
}

// familySet returns the name of the set for the family of a.
func familySet(set string, a netip.Addr) string {
	if a.Is6() {
		return set + "6"
	}
	return set + "4"
}

// portBytes encodes a port. In a concatenation it needs padding, because each field fills 4-byte
// registers.
func portBytes(port uint16) string { return string(binary.BigEndian.AppendUint16(nil, port)) }

const padding = "\x00\x00"

// protocols returns the IP protocols that the port is published for, encoded for a concatenation.
func (p Port) protocols() []string {
	const tcp, udp = "\x06\x00\x00\x00", "\x11\x00\x00\x00"
	switch p.Protocol {
	case "tcp":
		return []string{tcp}
	case "udp":
		return []string{udp}
	}
	return []string{tcp, udp}
}

func addrBytes(a netip.Addr) string { return string(a.AsSlice()) }

// sortedByCreation returns the records, oldest first.
func sortedByCreation(records map[cluster.ID]networkRecord) []networkRecord {
	all := slices.Collect(maps.Values(records))
	slices.SortFunc(all, func(a, b networkRecord) int { return cmp.Or(cmp.Compare(a.Since, b.Since), a.Alloc.Compare(b.Alloc)) })
	return all
}

// natElements returns the elements that the NAT table must contain for the networks.
func natElements(records map[cluster.ID]networkRecord) map[elementKey]elementValue {
	all := map[elementKey]elementValue{}
	for _, r := range sortedByCreation(records) {
		add := func(set, key, value string) { all[elementKey{set, key}] = elementValue{value, r.Alloc.String()} }
		for _, own := range r.Addresses {
			add(familySet(setAllocAddrs, own), addrBytes(own), "")
			add(familySet(setHairpin, own), addrBytes(own)+addrBytes(own), "")
			for _, p := range r.Ports {
				inside := addrBytes(own) + portBytes(p.To) + padding
				for _, protocol := range p.protocols() {
					switch outside := portBytes(p.Port) + padding + protocol; {
					case !p.Address.IsValid():
						add(familySet(mapWildcardPorts, own), outside, inside)
					case p.Address.Is4() == own.Is4() && !p.Address.IsLoopback():
						add(familySet(mapPorts, own), addrBytes(p.Address)+outside, inside)
					}
				}
			}
		}
	}
	return all
}

// proxyTargets returns the node addresses that need a port proxy, with their targets. Without
// nftables these are all published ports. Otherwise they are the loopback addresses, and those of a
// family in which the allocation has no address.
func proxyTargets(records map[cluster.ID]networkRecord, table bool) map[proxySocket]proxyTarget {
	all := map[proxySocket]proxyTarget{}
	for _, r := range sortedByCreation(records) {
		for _, p := range r.Ports {
			for _, at := range proxyListenAddrs(p.Address, r.Addresses, table) {
				all[proxySocket{netip.AddrPortFrom(at, p.Port), p.Protocol}] = proxyTarget{netip.AddrPortFrom(preferSameFamily(r.Addresses, at), p.To), r.Alloc}
			}
		}
	}
	return all
}

// proxyListenAddrs returns the addresses on which a published port needs a proxy.
func proxyListenAddrs(at netip.Addr, own []netip.Addr, table bool) []netip.Addr {
	isMapped := func(is6 bool) bool { // by the NAT table
		return table && slices.ContainsFunc(own, func(a netip.Addr) bool { return a.Is6() == is6 })
	}
	switch {
	case len(own) == 0, at.IsValid() && !at.IsLoopback() && isMapped(at.Is6()):
		return nil
	case at.IsValid():
		return []netip.Addr{at}
	}
	all := []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()}
	if isMapped(false) {
		all[0] = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	if isMapped(true) {
		all[1] = netip.IPv6Loopback()
	}
	return all
}

// preferSameFamily returns the address in own of the same family as to, or else the first.
func preferSameFamily(own []netip.Addr, to netip.Addr) netip.Addr {
	if i := slices.IndexFunc(own, func(a netip.Addr) bool { return a.Is6() == to.Is6() }); i >= 0 {
		return own[i]
	}
	return own[0]
}

// diffKeys returns the sorted keys of from whose element is missing or different in the other map.
func diffKeys(from, in map[elementKey]elementValue) []elementKey {
	var all []elementKey
	for at, e := range from {
		if other, ok := in[at]; !ok || other != e {
			all = append(all, at)
		}
	}
	slices.SortFunc(all, func(a, b elementKey) int { return cmp.Or(cmp.Compare(a.set, b.set), cmp.Compare(a.key, b.key)) })
	return all
}
