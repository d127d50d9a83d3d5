// This file implements the Snapshot query for the size of the cluster.

package state

// MaxNodes returns an upper bound of the number of nodes, in constant time. It also counts deleted
// nodes that still have allocations.
func (sn *Snapshot) MaxNodes() int { return sn.nodeNumbers.Len() }
