package network

import (
	"log/slog"
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// Gateway is the node as every allocation's network sees it. On port 53 the node's DNS answers there.
const Gateway = "169.254.1.1"

var gateway = netip.MustParseAddr(Gateway)

// Interface is what the allocation's end of its network is called.
const Interface = "eth0"

// Config says where networks are kept and how they are called.
type Config struct {
	Dir string // for records and namespaces; made when the first network is. It is this agent's alone, and outlives a restart of the agent
	// Prefix begins the names of interfaces and of the table, so that agents on one machine do not disturb each other. "": "cl-". At most 7 bytes. Where
	// two have the same first two letters, their allocations reach each other.
	Prefix string
	Tunnel string // the interface that leads to networks of other nodes: its name has the same first two letters. "": there is none
	MTU    int    // of the tunnel, which allocations know from their first packet; 0: they find it out
	// Services is where services' own addresses are, of IPv4. A kernel without nftables leads all of it to this process, which carries what is sent there.
	Services netip.Prefix
	Log      *slog.Logger
}

// Spec is the network that an allocation is to have.
type Spec struct {
	Alloc  cluster.ID
	Closed bool // mode none: loopback alone
	Ports  []Port

	Upstreams []Upstream            `json:",omitempty"` // services at addresses inside
	Proxied   []cluster.Proxied     `json:",omitempty"` // ports that lead to where a task listens, which may be loopback alone
	Exposed   []cluster.ExposedPath `json:",omitempty"` // paths that are served at ports of their own; while no agent runs they are not
}

// Upstream is a service that tasks call at an address of their own network.
type Upstream struct {
	cluster.LocalService
	To netip.AddrPort // at which the node has the service for its allocations
}

// Port is a port of the node that leads to one inside, for TCP and UDP.
type Port struct {
	Address  netip.Addr // of the node, at which the port is reached; the zero Addr: at all of them
	Port, To uint16     // on the node, and inside
}

// Made is a network as it is.
type Made struct {
	Namespace string       // the file of the namespace, for driver.Network
	Addresses []netip.Addr // the allocation's own: IPv4, then IPv6 if there is one; none if the network is closed
}
