package clitest

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/api"
)

// planJob responds to a plan request like a server.
func (f *Cluster) planJob(body []byte) (any, error) {
	var req api.JobPlanRequest
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	job, err := cluster.DecodeJob(req.Job)
	if err != nil {
		return nil, err
	}
	if job.Meta["fate"] == "no answer" {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "No cluster leader")
	}
	var old *cluster.Job
	resp := api.JobPlanResponse{Meta: api.Meta{Index: f.Index}}
	if list := f.Jobs[job.Key()]; len(list) > 0 {
		old = list[len(list)-1]
		resp.JobModifyIndex, job.Version, job.CreateIndex = old.JobModifyIndex, old.Version+1, old.CreateIndex
	}
	in := scheduler.Input{Now: Now, Job: job, Eval: &cluster.Evaluation{Status: cluster.EvalPending}, Volumes: f.Volumes}
	if resp.Diff = cluster.Diff(old, job, true); resp.Diff.Type == cluster.DiffNone {
		in.Job = old
	}
	for _, a := range f.Allocs {
		if a.Job.Key() == job.Key() {
			in.Allocs = append(in.Allocs, a)
		}
	}
	for _, n := range f.Nodes {
		in.Nodes = append(in.Nodes, scheduler.Node{Node: n})
	}
	look := scheduler.DryRun(in)
	resp.Diff.Annotate(look.Desired)
	resp.Annotations.DesiredTGUpdates, resp.FailedTGAllocs = look.Desired, look.Plan.Eval.FailedTGAllocs
	if job.Meta["warn"] != "" {
		resp.Warnings = job.Meta["warn"]
	}
	if job.Meta["next"] != "" {
		resp.NextPeriodicLaunch = Now.Add(90 * 60e9)
	}
	for i, p := range look.Plan.Places {
		n := f.Nodes[slices.IndexFunc(f.Nodes, func(n *cluster.Node) bool { return n.ID == p.NodeID })]
		resp.Placements = append(resp.Placements, api.PlanPlacement{Name: fmt.Sprintf("%s.%s[%d]", job.ID, p.TaskGroup, p.Index),
			TaskGroup: p.TaskGroup, NodeID: n.ID, NodeName: n.Name, Previous: p.Previous, JobVersion: job.Version, Score: look.Scores[i]})
	}
	for _, network := range job.TaskGroups[0].Networks {
		for _, port := range network.DynamicPorts {
			resp.Ports = append(resp.Ports, api.PlanPort{Type: cluster.DiffNone, TaskGroup: job.TaskGroups[0].Name, Label: port.Label, To: port.To,
				Services: []string{"web"}, Addresses: []string{"192.0.2.7"}})
		}
		for _, port := range network.ReservedPorts {
			resp.Ports = append(resp.Ports, api.PlanPort{Type: cluster.DiffAdded, TaskGroup: job.TaskGroups[0].Name, Label: port.Label, Value: port.Value,
				Addresses: []string{"127.0.0.1", "192.0.2.7", "192.0.2.8", "192.0.2.9", "2001:db8::1"}})
		}
	}
	return resp, nil
}
