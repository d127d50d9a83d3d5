// Package macvlan gives an allocation's network namespace interfaces on the host's LANs.
//
// The namespace keeps its interface to the node, and the main routing table stays as it is. Each LAN
// has a table of its own, and rules choose between them: replies leave through the interface that has
// their source address, and the cluster's ranges take precedence over a LAN's gateway.
package macvlan

import (
	"fmt"
	"net"
	"net/netip"
)

// InUseError means that another host on the LAN has the address.
type InUseError struct {
	Address netip.Addr
	Holder  net.HardwareAddr
}

func (e *InUseError) Error() string {
	return fmt.Sprintf("waiting for the address %s, which %s uses on the LAN: stop that host or container, or choose another address", e.Address, e.Holder)
}
