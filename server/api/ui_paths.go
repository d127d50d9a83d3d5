package api

import (
	"cmp"
	"net/url"

	"github.com/cluster/cluster/cluster"
)

// JobPage is the address of a job's page in the web interface, below that of the agent, as tools of the ecosystem have it.
func JobPage(job cluster.JobKey) string {
	return "/ui/jobs/" + url.PathEscape(job.ID+"@"+cmp.Or(job.Namespace, cluster.DefaultNamespace))
}

// AllocationPage is that of an allocation.
func AllocationPage(id cluster.ID) string { return "/ui/allocations/" + id.String() }

// NodePage is that of a node.
func NodePage(id cluster.ID) string { return "/ui/clients/" + id.String() }
