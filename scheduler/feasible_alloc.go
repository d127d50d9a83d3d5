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

// Feasibility returns a test for the nodes that are feasible for a group, regardless of capacity and
// volumes. It is faster than Infeasible for many nodes, and not safe for concurrent use.
func Feasibility(j *cluster.Job, g *cluster.TaskGroup) func(*cluster.Node) bool {
	f := newNodeFilter(j, g)
	return func(n *cluster.Node) bool { return f.covers(n) && f.rejects(n) == nil }
}
