package scheduler

import "github.com/cluster/cluster/cluster"

// Infeasible returns why a node is infeasible for the allocation, regardless of capacity, or "" if
// it is feasible.
func Infeasible(a *cluster.Allocation, n *cluster.Node) string {
	g := a.Group()
	if g == nil {
		return ""
	}
	f := newNodeFilter(a.Job, g)
	if !f.covers(n) {
		return "the job is restricted to other datacenters or another node pool"
	}
	return f.rejects(n).Key()
}
