package tunnel

import (
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// LeastMTU is the former name of [MinMTU].
//
// Deprecated: Use [MinMTU].
const LeastMTU = MinMTU

// Use is the former name of [Tunnel.SetSubnet].
//
// Deprecated: Use [Tunnel.SetSubnet].
func (t *Tunnel) Use(subnet cluster.Subnet) error {
	return t.SetSubnet(subnet)
}

// Seen is the former name of [Tunnel.SetObservedAddr].
//
// Deprecated: Use [Tunnel.SetObservedAddr].
func (t *Tunnel) Seen(at netip.AddrPort) {
	t.SetObservedAddr(at)
}
