package network

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/cluster/cluster/cluster"
)

// networkRecord is a network as it is wanted. It is what the file of an allocation holds.
type networkRecord struct {
	Spec
	Since     int64        // grows from one network to the next: of two that want one port of the node the later has it
	Addresses []netip.Addr // none if it is closed
}

// The sets and maps of the table, each once for IPv4 and once for IPv6. The rules that read them never change.
const (
	setAllocAddrs    = "addresses"  // of allocations: what they send into the world has the node's source
	setHairpin       = "itself"     // pairs of the same address: who calls itself by a port of the node must see another source
	mapPorts         = "ports"      // address and port of the node → address and port inside
	mapWildcardPorts = "everywhere" // port at any address of the node → address and port inside
	setIsolated      = "apart"      // interfaces that did not forward before there were networks: still nothing passes between two of them
)

// elementKey is where an element of the table stands.
type elementKey struct {
	set string // with its family: 4 or 6
	key string // bytes, as the kernel has them
}

// elementValue is what stands there.
type elementValue struct {
	value   string // bytes, as the kernel has them; "" in a set that is no map
	comment string // for people who list the table
}

// proxyTarget is where a forwarder carries what reaches it.
type proxyTarget struct {
	To    netip.AddrPort
	Alloc cluster.ID
}

// familySet is the name of a set for addresses like this one.
func familySet(set string, a netip.Addr) string {
	if a.Is6() {
		return set + "6"
	}
	return set + "4"
}

// portBytes is a port. As a part of something longer it is padded: each part fills registers of four bytes.
func portBytes(port uint16) string { return string(binary.BigEndian.AppendUint16(nil, port)) }

const padding = "\x00\x00"

func addrBytes(a netip.Addr) string { return string(a.AsSlice()) }

// sortedByCreation are the records in the order in which their networks came.
func sortedByCreation(records map[cluster.ID]networkRecord) []networkRecord {
	var all []networkRecord
	for _, r := range records {
		all = append(all, r)
	}
	slices.SortFunc(all, func(a, b networkRecord) int { return cmp.Or(cmp.Compare(a.Since, b.Since), a.Alloc.Compare(b.Alloc)) })
	return all
}

// natElements are what the table is to hold for these networks.
func natElements(records map[cluster.ID]networkRecord) map[elementKey]elementValue {
	all := map[elementKey]elementValue{}
	for _, r := range sortedByCreation(records) {
		add := func(set, key, value string) { all[elementKey{set, key}] = elementValue{value, r.Alloc.String()} }
		for _, own := range r.Addresses {
			add(familySet(setAllocAddrs, own), addrBytes(own), "")
			add(familySet(setHairpin, own), addrBytes(own)+addrBytes(own), "")
			for _, p := range r.Ports {
				inside := addrBytes(own) + portBytes(p.To) + padding
				switch {
				case !p.Address.IsValid():
					add(familySet(mapWildcardPorts, own), portBytes(p.Port), inside)
				case p.Address.Is4() == own.Is4() && !p.Address.IsLoopback():
					add(familySet(mapPorts, own), addrBytes(p.Address)+portBytes(p.Port)+padding, inside)
				}
			}
		}
	}
	return all
}

// proxyTargets are the ports that forwarders serve: without a table all of them, else those at loopback addresses, and those of a family that the allocation
// has no address of.
func proxyTargets(records map[cluster.ID]networkRecord, table bool) map[netip.AddrPort]proxyTarget {
	all := map[netip.AddrPort]proxyTarget{}
	for _, r := range sortedByCreation(records) {
		for _, p := range r.Ports {
			for _, at := range proxyListenAddrs(p.Address, r.Addresses, table) {
				all[netip.AddrPortFrom(at, p.Port)] = proxyTarget{netip.AddrPortFrom(preferSameFamily(r.Addresses, at), p.To), r.Alloc}
			}
		}
	}
	return all
}

// proxyListenAddrs are the addresses at which a forwarder serves a port of the node.
func proxyListenAddrs(at netip.Addr, own []netip.Addr, table bool) []netip.Addr {
	isMapped := func(is6 bool) bool { // by the table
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

// preferSameFamily is the address of the same family, else the first.
func preferSameFamily(own []netip.Addr, to netip.Addr) netip.Addr {
	if i := slices.IndexFunc(own, func(a netip.Addr) bool { return a.Is6() == to.Is6() }); i >= 0 {
		return own[i]
	}
	return own[0]
}

// diffKeys are the places of from, in order, whose element in is not the same.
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
