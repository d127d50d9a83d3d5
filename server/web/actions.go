// This file implements the routes for job actions.

package web

import (
	"cmp"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) actionEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.JobActions: {read: listActions},
		api.JobAction:  {node: h.nodeOfAction, audit: "run action of job"},
	}
}

func listActions(r *request, sn *state.Snapshot) (readResult, error) {
	return jobResult(r, sn, func(j *cluster.Job) any {
		all := []api.JobActionView{}
		for _, g := range j.TaskGroups {
			for _, t := range g.Tasks {
				for _, a := range t.Actions {
					all = append(all, api.JobActionView{Name: a.Name, Command: a.Command, Args: a.Args, TaskName: t.Name, TaskGroupName: g.Name})
				}
			}
		}
		return all
	})
}

// nodeOfAction returns the node of an allocation that can run the requested action: the named
// allocation, or else the newest running one.
func (h *apiHandler) nodeOfAction(r *request) (cluster.ID, error) {
	name, task, group := r.query.Get("action"), r.query.Get("task"), r.query.Get("group")
	if name == "" {
		return cluster.ID{}, cluster.Errorf(cluster.CodeInvalid, "missing parameter action")
	}
	sn := h.Core.Snapshot()
	if sn.Job(r.namespace, r.arg) == nil {
		return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "job not found")
	}
	named := strings.ToLower(r.query.Get("allocID"))
	var best *cluster.Allocation
	known := false
	for a := range sn.AllocsByJob(r.namespace, r.arg) {
		g := a.Group()
		if named != "" && a.ID.String() != named || g == nil || group != "" && g.Name != group {
			continue
		}
		for i := range g.Tasks {
			if t := &g.Tasks[i]; task != "" && t.Name != task || t.Action(name) == nil {
				continue
			}
			known = true
			if a.ClientStatus == cluster.ClientRunning && (best == nil || cmp.Compare(a.CreateIndex, best.CreateIndex) > 0) {
				best = a
			}
		}
	}
	switch {
	case best != nil:
		r.nodePath = api.AllocCommand.URL(best.ID.String())
		return best.NodeID, nil
	case known:
		return cluster.ID{}, cluster.Errorf(cluster.CodeRejected, "run action %.128q of job %.128q: no running allocation has this action", name, r.arg)
	}
	return cluster.ID{}, cluster.Errorf(cluster.CodeNotFound, "job %.128q has no matching action %.128q: GET %s lists them", r.arg, name, api.JobActions.URL(r.arg))
}
