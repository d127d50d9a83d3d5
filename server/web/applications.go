// This file implements the routes that list applications and read their current usage.

package web

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) applicationEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.ApplicationsList:  {read: h.listApplications},
		api.ApplicationsUsage: {local: h.readUsage},
		api.NodeTasksUsage:    {node: h.nodeOfQuery},
	}
}

func (h *apiHandler) listApplications(r *request, sn *state.Snapshot) (readResult, error) {
	q := projects.ApplicationQuery{Namespace: r.namespace, Find: r.query.Get("find"), Limit: math.MaxInt, Caller: r.authorizer}
	for name, to := range map[string]*int{"offset": &q.Offset, "limit": &q.Limit} {
		if text := r.query.Get(name); text != "" {
			var err error
			if *to, err = strconv.Atoi(text); err != nil || *to < 0 {
				return readResult{}, cluster.Errorf(cluster.CodeInvalid, "read %s %.100q: expected a number of applications", name, text)
			}
		}
	}
	return readResult{append(projectViewKeys(), state.TableKey(state.Volumes)), func(api.Meta) (any, error) {
		return projects.View{Snapshot: sn, Condition: h.conditions.forSnapshot(sn).conditionOf}.Applications(q), nil
	}}, nil
}

// readUsage sends one request to each node that runs a selected task.
func (h *apiHandler) readUsage(r *request) (any, error) {
	if !r.query.Has("project") && !r.query.Has("job") {
		return nil, cluster.Errorf(cluster.CodeInvalid, "read usage: specify ?project or ?job")
	}
	sn := h.Core.Snapshot()
	byNode := selectedTasks(r, sn)
	nodes := slices.DeleteFunc(slices.Collect(sn.Nodes()), func(n *cluster.Node) bool { return byNode[n.ID] == nil })
	ctx, cancel := context.WithTimeout(r.Context(), metricsQueryTimeout)
	defer cancel()
	reasons := make([]string, len(nodes))
	var group errgroup.Group
	group.SetLimit(maxMetricsQueries)
	for i, node := range nodes {
		group.Go(func() error {
			reasons[i] = h.measureTasks(ctx, node, byNode[node.ID])
			return nil
		})
	}
	group.Wait()
	usage := api.Usage{Tasks: []api.TaskUsage{}}
	for i, node := range nodes {
		if reasons[i] != "" {
			usage.Missing = append(usage.Missing, api.MissingMetrics{NodeID: node.ID, NodeName: node.Name, Reason: reasons[i]})
		}
	}
	for _, tasks := range byNode {
		usage.Tasks = append(usage.Tasks, tasks...)
	}
	lists.Sort(usage.Tasks, func(a, b api.TaskUsage) int {
		return cmp.Or(a.AllocID.Compare(b.AllocID), strings.Compare(a.Task, b.Task))
	})
	return usage, nil
}

// selectedTasks returns the running tasks that the request selects and may read, by node and without metrics.
func selectedTasks(r *request, sn *state.Snapshot) map[cluster.ID][]api.TaskUsage {
	byNode := map[cluster.ID][]api.TaskUsage{}
	for job := range sn.Jobs(r.namespace, "") {
		id, project := cmp.Or(job.ParentID, job.ID), job.ProjectName()
		selected := slices.Contains(r.query["job"], id) || project != "" && slices.Contains(r.query["project"], project)
		if !selected || !r.canList(acl.Resource{Namespace: job.Namespace, Job: job.ID}) {
			continue
		}
		for a := range sn.AllocsByJob(job.Namespace, job.ID) {
			for i := range a.TaskStates {
				if t := &a.TaskStates[i]; t.State == cluster.TaskRunning && !a.ClientStatus.Terminal() {
					byNode[a.NodeID] = append(byNode[a.NodeID], api.TaskUsage{Namespace: job.Namespace, Project: project, JobID: id,
						AllocID: a.ID, Task: t.Name, CPU: cluster.NotMeasured, Memory: cluster.NotMeasured})
				}
			}
		}
	}
	return byNode
}

// measureTasks sets the metrics of a node's tasks, or returns why they are missing.
func (h *apiHandler) measureTasks(ctx context.Context, node *cluster.Node, tasks []api.TaskUsage) (reason string) {
	if node.Status == cluster.NodeStatusDown {
		return "it is down"
	}
	var measured []api.TaskUsage
	err := h.callNodeAsServer(ctx, node.ID, api.NodeTasksUsage.Method, api.NodeTasksUsage.Path+"?node_id="+node.ID.String(), nil, &measured)
	switch {
	case cluster.ReasonOf(err) == cluster.ErrorUnknownRoute:
		return "it runs a version that does not report it: upgrade it with `cluster upgrade`"
	case err != nil:
		return "it does not respond"
	}
	for i := range tasks {
		t := &tasks[i]
		if at := slices.IndexFunc(measured, func(m api.TaskUsage) bool { return m.AllocID == t.AllocID && m.Task == t.Task }); at >= 0 {
			t.CPU, t.Memory = measured[at].CPU, measured[at].Memory
		}
	}
	return ""
}
