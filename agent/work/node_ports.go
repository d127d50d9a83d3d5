// This file gives the ports of allocations precedence over the node ports of aliases.

package work

import "github.com/cluster/cluster/cluster"

// nodePortHolder is optionally implemented by [Networks].
type nodePortHolder interface {
	// YieldNodePorts closes the node ports for which [Node.AllocWithPort] finds an allocation.
	YieldNodePorts()
}

// AllocWithPort returns the unfinished allocation that has a static or dynamic port of this node, or nil. Of
// several, it returns the one with the lowest ID.
func (n *Node) AllocWithPort(port cluster.TransportPort) (found *cluster.Allocation) {
	for _, r := range n.allRunners() {
		if rec := r.record(); !rec.isDone() && rec.Alloc.UsesHostPort(port) && (found == nil || rec.Alloc.ID.Compare(found.ID) < 0) {
			found = rec.Alloc
		}
	}
	return found
}
