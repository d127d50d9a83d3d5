// This file identifies the traffic of containers in Docker Engine's own networks.

package firewall

import "net/netip"

// DockerBridges returns patterns for the interfaces of Docker Engine's networks.
func DockerBridges() []string { return []string{"docker*", "br-*"} }

// DockerSource returns the address of a node's subnet from which these containers connect to other nodes.
// Docker would masquerade them as the node, which network policies always allow. It is the second to last
// of the first 65,536 addresses, and no allocation gets it.
func DockerSource(subnet netip.Prefix) netip.Addr {
	number, b := 1<<min(subnet.Addr().BitLen()-subnet.Bits(), 16)-2, subnet.Masked().Addr().AsSlice()
	b[len(b)-2] |= byte(number >> 8)
	b[len(b)-1] |= byte(number)
	a, _ := netip.AddrFromSlice(b)
	return a
}
