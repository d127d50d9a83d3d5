// This file implements the routes of the metrics history, which query the nodes.

package web

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metricquery"
	"github.com/cluster/cluster/server/state"
)

const (
	// metricsQueryTimeout limits the wait for all nodes together.
	metricsQueryTimeout = 4 * time.Second
	// maxMetricsQueries is the number of nodes that one request queries at a time.
	maxMetricsQueries = 32
)

func (h *apiHandler) metricsHistoryEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.MetricsHistoryRead:     {local: h.readMetricsHistory},
		api.NodeMetricsHistoryRead: {local: h.readNodeMetricsHistory},
		api.NodeMetricsQuery:       {node: h.nodeOfQuery},
	}
}

func (h *apiHandler) readMetricsHistory(r *request) (any, error) {
	job, project := r.query.Get("job"), r.query.Get("project")
	if (job == "") == (project == "") || r.namespace == cluster.AllNamespaces {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read metrics history: specify one namespace, and either ?job or ?project")
	}
	grid, err := metricquery.ParseRange(r.query.Get("since"), r.query.Get("until"), time.Now())
	if err != nil {
		return nil, err
	}
	sn := h.Core.Snapshot()
	selection := api.MetricsSelection{MetricsGrid: grid, Namespace: r.namespace, Project: project}
	if job != "" {
		if err := h.requireCapability(r, api.ReadJob, acl.Resource{Namespace: r.namespace, Job: job}); err != nil {
			return nil, err
		}
		selection.Jobs = []string{job} // it may have been purged
	}
	addCurrentJobs(r, sn, &selection)
	history := h.queryMetrics(r.Context(), slices.Collect(sn.Nodes()), selection)
	current := len(selection.Jobs)
	for _, s := range history.Series {
		if s.Kind == api.MetricsOfJob && !slices.Contains(selection.Jobs, s.Job) && sn.Job(r.namespace, s.Job) == nil {
			selection.Jobs = append(selection.Jobs, s.Job)
		}
	}
	if len(selection.Jobs) > current { // for the routes of the jobs that the project had
		history = h.queryMetrics(r.Context(), slices.Collect(sn.Nodes()), selection)
	}
	history.Series = slices.DeleteFunc(history.Series, func(s api.MetricSeries) bool {
		return s.Kind != api.MetricsOfVolume && !r.canList(acl.Resource{Namespace: s.Namespace, Job: s.Job})
	})
	return history, nil
}

// addCurrentJobs adds the jobs that the selected project has now, and the volumes of all selected
// jobs. Nodes know neither the project of a route nor the jobs of a volume.
func addCurrentJobs(r *request, sn *state.Snapshot, selection *api.MetricsSelection) {
	mayReadVolumes := r.authorizer.May(api.ReadVolume, acl.Resource{Namespace: r.namespace})
	for job := range sn.Jobs(r.namespace, "") {
		inProject := selection.Project != "" && syncjob.ProjectOf(job) == selection.Project && job.ParentID == ""
		if inProject && r.canList(acl.Resource{Namespace: job.Namespace, Job: job.ID}) {
			selection.Jobs = append(selection.Jobs, job.ID)
		}
		if mayReadVolumes && slices.Contains(selection.Jobs, job.ID) {
			selection.Volumes = append(selection.Volumes, metricquery.VolumeNames(job)...)
		}
	}
}

func (h *apiHandler) readNodeMetricsHistory(r *request) (any, error) {
	id, err := r.pathID("node")
	if err != nil {
		return nil, err
	}
	node := h.Core.Snapshot().Node(id)
	if node == nil {
		return nil, cluster.Errorf(cluster.CodeNotFound, "Unknown node %q", id)
	}
	grid, err := metricquery.ParseRange(r.query.Get("since"), r.query.Get("until"), time.Now())
	if err != nil {
		return nil, err
	}
	return h.queryMetrics(r.Context(), []*cluster.Node{node}, api.MetricsSelection{MetricsGrid: grid}), nil
}

// queryMetrics combines the nodes' series, and names the nodes that did not return theirs.
func (h *apiHandler) queryMetrics(ctx context.Context, nodes []*cluster.Node, selection api.MetricsSelection) *api.MetricsHistory {
	ctx, cancel := context.WithTimeout(ctx, metricsQueryTimeout)
	defer cancel()
	body, _ := json.Marshal(selection) // ParseRange has checked its time
	var mu sync.Mutex                  // guards total
	total := metricquery.NewTotal(selection.MetricsGrid)
	var group errgroup.Group
	group.SetLimit(maxMetricsQueries)
	for _, node := range nodes {
		group.Go(func() error {
			var part api.MetricsHistory
			var err error
			if node.Status != cluster.NodeStatusDown {
				url := api.NodeMetricsQuery.Path + "?node_id=" + node.ID.String()
				err = h.callNodeAsServer(ctx, node.ID, api.NodeMetricsQuery.Method, url, body, &part)
			}
			mu.Lock()
			defer mu.Unlock()
			total.Add(node, &part, err)
			return nil
		})
	}
	group.Wait()
	return total.Result()
}
