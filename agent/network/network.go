// This file defines the configuration and types of bridge networking.

package network

import (
	"log/slog"
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// Gateway is the node's address as seen from every allocation. The node's DNS server responds on its
// port 53.
const Gateway = "169.254.1.1"

var gateway = netip.MustParseAddr(Gateway)

// Interface is the name of the interface inside an allocation's namespace.
const Interface = "eth0"

// Config configures where networks are stored and how their interfaces are named.
type Config struct {
	// holds records and namespaces; created with the first network, private to this agent, and kept
	// across restarts
	Dir string
	// Prefix starts the names of interfaces and tables, so that several agents can share a host. It
	// has at most 7 bytes and defaults to "cl-". Allocations of two agents can reach each other if
	// their prefixes start with the same two letters.
	Prefix string
	Tunnel string // the interface to other nodes, or ""; must start with the same two letters as Prefix
	MTU    int    // of the tunnel, set on allocations' routes; 0 leaves it to path MTU discovery
	// Services is the IPv4 range of service virtual IPs. Without nftables, the whole range is
	// routed to a proxy in this process.
	Services netip.Prefix
	Log      *slog.Logger
}

// Spec describes the desired network of an allocation.
type Spec struct {
	Alloc  cluster.ID
	Closed bool // network mode "none": loopback only
	Ports  []Port
	MAC    string `json:",omitempty"` // of the allocation's interface; "" means a random one

	Membership *Membership `json:",omitempty"` // nil without named networks; its attachments cannot change

	Upstreams []Upstream `json:",omitempty"` // services reachable at addresses in the namespace
	// ports redirected to a task's listener, which can be on loopback
	Proxied []cluster.Proxied     `json:",omitempty"`
	Exposed []cluster.ExposedPath `json:",omitempty"` // paths served on separate ports, only while an agent runs
}

// Upstream is a service that tasks reach at an address in their own namespace.
type Upstream struct {
	cluster.LocalService
	To netip.AddrPort // the service's virtual IP and port
}

// Port is a published port: it maps a TCP and UDP port of the node to a port of the allocation.
type Port struct {
	Address  netip.Addr // the node address to publish on; the zero Addr means all
	Port, To uint16     // on the node, and in the allocation
	Protocol string     `json:",omitempty"` // "tcp" or "udp"; "" means both
}

// Network describes a created network.
type Network struct {
	Namespace string       // path of the network namespace, for driver.Network
	Addresses []netip.Addr // IPv4, then IPv6 if available; empty if Spec.Closed is set
}
