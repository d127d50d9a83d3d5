// This file implements the paths of web UI pages.

package api

import (
	"cmp"
	"net/url"
	"time"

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

// A LogPage selects the lines that the web UI's log page shows. Either Job or Project is set.
type LogPage struct {
	Namespace    string // "" is the default namespace
	Job          string
	Project      string
	Task         string     // "" selects all tasks
	Alloc        cluster.ID // zero selects all allocations
	Since, Until time.Time  // the zero time leaves that end open
	Grep         string     // a regular expression; "" selects all lines
}

// Path returns the page's path, with its query.
func (p LogPage) Path() string {
	query := url.Values{"namespace": {cmp.Or(p.Namespace, cluster.DefaultNamespace)}}
	for name, value := range map[string]string{"job": p.Job, "project": p.Project, "task": p.Task, "grep": p.Grep} {
		if value != "" {
			query.Set(name, value)
		}
	}
	if !p.Alloc.IsZero() {
		query.Set("alloc", p.Alloc.String())
	}
	for name, t := range map[string]time.Time{"since": p.Since, "until": p.Until} {
		if !t.IsZero() {
			query.Set(name, t.UTC().Format(time.RFC3339Nano))
		}
	}
	return "/ui/logs?" + query.Encode()
}

// HomePage returns the page that a request for the root path is redirected to. It keeps the query,
// which can have a one-time token.
func HomePage(requested *url.URL) string {
	return (&url.URL{Path: "/ui/", RawQuery: requested.RawQuery}).String()
}
