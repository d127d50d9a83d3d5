// This file maps the addresses of networks to their allocations.

package network

import (
	"net/netip"

	"github.com/cluster/cluster/cluster"
)

// AllocsByAddress returns the allocation for each address of a network.
func (n *Networks) AllocsByAddress() map[netip.Addr]cluster.ID {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := make(map[netip.Addr]cluster.ID, len(n.records))
	for id, r := range n.records {
		for _, address := range r.Addresses {
			all[address] = id
		}
	}
	return all
}
