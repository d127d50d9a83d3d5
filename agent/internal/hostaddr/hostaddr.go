// Package hostaddr lists the host's IP addresses in one request. On Linux, package net reads all of them
// again for each interface, and a node has an interface for each container.
package hostaddr

import (
	"net"
	"net/netip"
)

// ByInterface returns the addresses with their prefix lengths, by interface index.
func ByInterface() (map[int][]netip.Prefix, error) { return byInterface() }

// appendPrefix ignores a nil network.
func appendPrefix(prefixes []netip.Prefix, network *net.IPNet) []netip.Prefix {
	if network == nil {
		return prefixes
	}
	address, _ := netip.AddrFromSlice(network.IP)
	bits, _ := network.Mask.Size()
	return append(prefixes, netip.PrefixFrom(address.Unmap(), bits))
}
