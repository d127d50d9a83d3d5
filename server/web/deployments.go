// This file implements the routes that read deployments.

package web

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

func (h *apiHandler) deploymentEndpoints() map[api.Route]endpoint {
	return map[api.Route]endpoint{
		api.DeploysList:      {read: listDeployments},
		api.DeployRead:       {read: withPathID("deployment", readDeployment)},
		api.DeployAllocsList: {read: withPathID("deployment", listDeploymentAllocs)},
		api.DeployPromote:    {write: h.promoteDeployment, audit: "promote deployment"},
		api.DeployFail:       {write: h.failDeployment, audit: "fail deployment", run: aboutJob},
		api.DeployPause:      {write: h.pauseDeployment, audit: "pause deployment"},
		api.DeployUnblock:    {write: h.unblockDeployment, audit: "unblock deployment"},
		api.DeployHealth:     {write: h.setDeploymentHealth, audit: "set health in deployment"},
	}
}

func deploymentView(d *cluster.Deployment) api.DeploymentView {
	return api.DeploymentView{Deployment: d}
}

func listDeployments(r *request, sn *state.Snapshot) (readResult, error) {
	deployments := sn.Deployments()
	if r.list.prefix != "" {
		deployments = slices.Values(sn.DeploymentsByPrefix(r.list.prefix))
	}
	requested := filterSeq(deployments, func(d *cluster.Deployment) bool { return r.canList(acl.Resource{Namespace: d.Namespace, Job: d.JobID}) })
	views := lister[cluster.Deployment, api.DeploymentView]{
		cursor: func(d *cluster.Deployment) cursor { return r.ageCursor(d.CreateIndex, d.ID) },
		view:   deploymentView,
	}
	return readResult{[]state.Key{state.TableKey(state.Deployments)}, func(api.Meta) (any, error) { return views.list(r, requested) }}, nil
}

func readDeployment(r *request, sn *state.Snapshot, id cluster.ID) (readResult, error) {
	if d := sn.Deployment(id); d != nil {
		return staticResult(deploymentView(d), state.DeploymentKey(id)), nil
	}
	return notFoundResult("deployment", state.DeploymentKey(id)), nil
}

func listDeploymentAllocs(r *request, sn *state.Snapshot, id cluster.ID) (readResult, error) {
	keys := []state.Key{state.DeploymentKey(id)}
	if d := sn.Deployment(id); d != nil {
		keys = append(keys, state.JobAllocsKey(d.Namespace, d.JobID))
	}
	return allocListResult(r, sn.AllocsByDeployment(id), keys...)
}
