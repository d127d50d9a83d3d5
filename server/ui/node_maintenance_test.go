package ui

import (
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestNodePageShowsMaintenanceInsteadOfItsDrain(t *testing.T) {
	w, id := newTestUI(t), cluster.ID{7}
	w.responses["GET "+api.AccessMay.URL(string(api.WriteNode))] = api.AuthzResult{}
	w.responses["GET "+api.NodeRead.URL(id.String())] = &cluster.Node{ID: id, Name: "attic", Status: cluster.NodeStatusReady,
		SchedulingEligibility: cluster.NodeIneligible, DrainStrategy: &cluster.DrainStrategy{},
		Attributes: map[string]string{cluster.AttributeRebootRequired: "true"}}
	w.wantPage(api.NodePage(id), "Cancel drain", "Required", "Drain in progress", "!Maintenance")
	w.responses["GET "+api.MaintenanceRead.Path] = api.MaintenanceStatus{Nodes: []api.Maintenance{{NodeID: id}}}
	w.wantPage(api.NodePage(id), "Alerts and replica rebuilds wait", "cluster node maintain -end attic", "!Cancel drain", "!Drain in progress", "!Mark eligible")
}
