// This file implements the paths of web UI pages.

package api

import (
	"cmp"
	"net/url"

	"github.com/cluster/cluster/cluster"
)

// JobPage returns the path of a job's page in the web UI. The paths match Nomad's.
func JobPage(job cluster.JobKey) string {
	return "/ui/jobs/" + url.PathEscape(job.ID+"@"+cmp.Or(job.Namespace, cluster.DefaultNamespace))
}

// AllocationPage returns the path of an allocation's page in the web UI.
func AllocationPage(id cluster.ID) string { return "/ui/allocations/" + id.String() }

// NodePage returns the path of a node's page in the web UI.
func NodePage(id cluster.ID) string { return "/ui/clients/" + id.String() }

// HomePage returns the page that a request for the root path is redirected to. It keeps the query,
// which can have a one-time token.
func HomePage(requested *url.URL) string {
	return (&url.URL{Path: "/ui/", RawQuery: requested.RawQuery}).String()
}
