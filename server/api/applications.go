// This file declares the routes that summarize applications, and read their current resource usage.

package api

import (
	"context"
	"net/url"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Servers and nodes up to 0.4.0 lack these routes.
var (
	// ApplicationsList returns an [ApplicationList] of those whose NAME@NAMESPACE contains ?find. It skips
	// the first ?offset, and has at most ?limit.
	ApplicationsList = Route{Method: "GET", Path: "/v1/applications", Needs: ReadJob}
	// ApplicationsUsage returns the [Usage] of each ?project and ?job. It queries the nodes that run them.
	ApplicationsUsage = Route{Method: "GET", Path: "/v1/applications/usage", Needs: ReadJob, Kind: Local}
	// NodeTasksUsage returns a [TaskUsage] with only AllocID, Task, CPU and Memory for each running task.
	NodeTasksUsage = Route{Method: "GET", Path: "/v1/client/usage", Needs: ActAsServer, Kind: OnNode, Global: true}
)

func applicationRoutes() []Route { return []Route{ApplicationsList, ApplicationsUsage, NodeTasksUsage} }

// Application is a project, or a job outside a project. For a caller that may read only some jobs of a
// namespace, each of those is an application.
type Application struct {
	Namespace, Name string
	JobID           string `json:",omitempty"` // "" for a project
	Health          ProjectHealth
	Sync            ProjectSyncState `json:",omitempty"`
	// HealthyServices counts those of TotalServices that are healthy or have completed.
	HealthyServices, TotalServices int
	URLs                           []string `json:",omitempty"` // of ingress routes, then the ports of jobs without one
	// Backups is nil if the caller may not read volumes.
	Backups *ApplicationBackups `json:",omitempty"`
}

// ApplicationBackups summarizes the backups of the volumes that an application uses.
type ApplicationBackups struct {
	Volumes int
	Missing int       // the volumes that were never backed up
	Oldest  time.Time `json:",omitzero"` // among the last backups of the others
}

// ApplicationList is a part of the applications. Those that need attention come first, and those that
// do not run last.
type ApplicationList struct {
	Applications []Application
	Matches      int // of the filter
	Total        int // without the filter
}

// Usage is the current resource usage of tasks.
type Usage struct {
	Tasks   []TaskUsage      // all that run, or whose state is unknown
	Missing []MissingMetrics `json:",omitempty"`
}

// TaskUsage is a sample of one task that is up to 30 seconds old. A metric that is unknown is
// cluster.NotMeasured.
type TaskUsage struct {
	Namespace, Project string `json:",omitempty"`
	JobID              string `json:",omitempty"` // of the parent, for a launch
	AllocID            cluster.ID
	Task               string
	CPU                float64 // percent of a core
	Memory             float64 // bytes
}

// Applications lists at most limit applications of q's namespace, which can be cluster.AllNamespaces.
func (c *Client) Applications(ctx context.Context, find string, offset, limit int, q Query) (ApplicationList, Meta, error) {
	q = q.with("find", find).with("offset", strconv.Itoa(offset)).with("limit", strconv.Itoa(limit))
	list, meta, err := read[ApplicationList](ctx, c, ApplicationsList.Path, q)
	return list, meta, explainMissingRoute(err, "the list of applications")
}

// ApplicationUsage returns the usage of the named projects and jobs, as far as the caller may read them.
// With cluster.AllNamespaces, the names match in every namespace.
func (c *Client) ApplicationUsage(ctx context.Context, namespace string, projects, jobs []string) (*Usage, error) {
	usage, _, err := read[*Usage](ctx, c, ApplicationsUsage.Path, Query{Namespace: namespace, Params: url.Values{"project": projects, "job": jobs}})
	return usage, explainMissingRoute(err, "the usage of applications")
}
