// This file translates network policy into the elements of nftables sets.

package network

import (
	"encoding/binary"
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// The sets and maps of the network policy table, each once for IPv4 and once for IPv6. They encode
// cluster.NetworkPolicy for lookup by the kernel.
const (
	setNodes   = "machines" // node addresses; host processes may connect to anything
	mapCallers = "callers"  // allocation address → caller group
	setServed  = "served"   // address and port
	setClosed  = "closed"   // address and port
	setAllowed = "opened"   // address, port and group
	setDenied  = "refused"  // address, port and group
	setTargets = "targets"  // the addresses in the last four

	// otherPorts is the suffix of the closed, allowed and denied sets for the ports without a service.
	// Their keys have no port.
	otherPorts = "_other"
)

// groupBytes encodes a caller group. Up to 65,535 it is the same in both byte orders, because nft lists the
// values of our maps in one and loads them in the other.
func groupBytes(number uint32) string {
	b := binary.LittleEndian.AppendUint32(nil, number)
	return string([]byte{b[0], b[1], b[1] ^ b[2], b[0] ^ b[3]})
}

// policyElements returns the elements that the network policy table must contain.
func policyElements(c *cluster.NetworkPolicy) map[elementKey]elementValue {
	all := map[elementKey]elementValue{}
	add := func(set string, to netip.AddrPort, caller string) {
		port := portBytes(to.Port()) + padding
		if to.Port() == 0 && set != setServed {
			set, port = set+otherPorts, ""
		}
		all[elementKey{familySet(set, to.Addr()), addrBytes(to.Addr()) + port + caller}] = elementValue{}
		all[elementKey{familySet(setTargets, to.Addr()), addrBytes(to.Addr())}] = elementValue{}
	}
	for _, a := range c.Machines {
		all[elementKey{familySet(setNodes, a), addrBytes(a)}] = elementValue{}
	}
	for a, number := range c.Callers {
		all[elementKey{familySet(mapCallers, a), addrBytes(a)}] = elementValue{value: groupBytes(number)}
	}
	for set, addrs := range map[string]map[netip.AddrPort]bool{setServed: c.Served, setClosed: c.Closed} {
		for a := range addrs {
			add(set, a, "")
		}
	}
	for set, calls := range map[string]map[cluster.GroupCall]bool{setAllowed: c.Opened, setDenied: c.Refused} {
		for call := range calls {
			add(set, call.To, groupBytes(call.Group))
		}
	}
	return all
}
