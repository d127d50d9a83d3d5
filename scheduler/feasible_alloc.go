package scheduler

import "github.com/cluster/cluster/cluster"

// Lack is why a node may not run what the allocation runs, whatever else is there; "" if it may.
func Lack(a *cluster.Allocation, n *cluster.Node) string {
	g := a.Group()
	if g == nil {
		return ""
	}
	f := newNodeFilter(a.Job, g)
	if !f.covers(n) {
		return "the job is restricted to other datacenters or another node pool"
	}
	return f.rejects(n)
}
