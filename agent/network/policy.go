// This file translates network policy into the elements of nftables sets.

package network

import (
	"encoding/binary"
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// The sets and maps of the network policy table, each once for IPv4 and once for IPv6. They encode
// cluster.NetworkPolicy for lookup by the kernel. Port 0 stands for all ports without a service.
const (
	setNodes   = "machines" // node addresses; host processes may connect to anything
	mapCallers = "callers"  // allocation address → caller group
	setServed  = "served"   // address and port
	setClosed  = "closed"   // address and port
	setAllowed = "opened"   // address, port and group
	setDenied  = "refused"  // address, port and group
)

// policyElements returns the elements that the network policy table must contain.
func policyElements(c *cluster.NetworkPolicy) map[elementKey]elementValue {
	all := map[elementKey]elementValue{}
	group := func(number uint32) string { return string(binary.NativeEndian.AppendUint32(nil, number)) }
	at := func(a netip.AddrPort) string { return addrBytes(a.Addr()) + portBytes(a.Port()) + padding }
	for _, a := range c.Machines {
		all[elementKey{familySet(setNodes, a), addrBytes(a)}] = elementValue{}
	}
	for a, number := range c.Callers {
		all[elementKey{familySet(mapCallers, a), addrBytes(a)}] = elementValue{value: group(number)}
	}
	for set, addrs := range map[string]map[netip.AddrPort]bool{setServed: c.Served, setClosed: c.Closed} {
		for a := range addrs {
			all[elementKey{familySet(set, a.Addr()), at(a)}] = elementValue{}
		}
	}
	for set, calls := range map[string]map[cluster.GroupCall]bool{setAllowed: c.Opened, setDenied: c.Refused} {
		for call := range calls {
			all[elementKey{familySet(set, call.To.Addr()), at(call.To) + group(call.Group)}] = elementValue{}
		}
	}
	return all
}
