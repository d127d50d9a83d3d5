// This file tells the DNS server which allocations can send it queries.

package work

import (
	"github.com/cluster/cluster/cluster"
)

// Alloc returns the allocation as the servers last sent it, or nil if this node does not have it.
func (n *Node) Alloc(id cluster.ID) *cluster.Allocation {
	if r := n.runner(id); r != nil {
		return r.record().Alloc
	}
	return nil
}

// HostNetworkAllocs returns the unfinished allocations whose group uses the host network.
func (n *Node) HostNetworkAllocs() (all []*cluster.Allocation) {
	for _, r := range n.allRunners() {
		if rec := r.record(); !rec.isDone() && !rec.group().OwnNetwork() {
			all = append(all, rec.Alloc)
		}
	}
	return all
}
