package impacttext

import (
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestSummaryNamesWorstNodes(t *testing.T) {
	down := func(node string, services int) api.NodeImpact {
		return api.NodeImpact{Node: node, Outage: true, Services: slices.Repeat([]api.ServiceImpact{{Outcome: api.OutcomeStaysDown}}, services)}
	}
	lost, kept := &api.ClusterImpact{Lost: true}, &api.ClusterImpact{}
	for want, nodes := range map[string][]api.NodeImpact{
		"No node is up": nil,
		"This cluster runs on one node, so there is no failover": {down("a", 3)},
		"No service would stay down if one node failed":          {{Quorum: kept}, {Volumes: []api.VolumeImpact{{BackedUpAt: time.Unix(1, 0)}}}},
		"No service would stay down if one node failed, but 1 volume without a backup on another host could be lost": {
			{}, {Volumes: []api.VolumeImpact{{}}}},
		"Losing c (20 services) or a (1 service) would cause an outage": {down("a", 1), {Node: "b"}, down("c", 20)},
		"Losing a (2 services, quorum) or b (ingress) would cause an outage": {
			{Node: "a", Outage: true, Hidden: 2, Quorum: lost, Ingress: kept}, {Node: "b", Outage: true, Ingress: lost}},
		"Losing e (2 services), a (1 service), b (1 service) or 2 other nodes would cause an outage": {
			down("a", 1), down("b", 1), down("c", 1), down("d", 1), down("e", 2)},
	} {
		if got := Summary(nodes); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

func TestDrainBlockerIsOneFlatPhrase(t *testing.T) {
	filtered := func(r cluster.PlacementReason) cluster.AllocMetric {
		return cluster.AllocMetric{NodesEvaluated: 2, ConstraintFiltered: map[string]int{r.Key(): 2}, PlacementReasons: map[string]cluster.PlacementReason{r.Key(): r}}
	}
	for _, c := range []struct {
		metric   cluster.AllocMetric
		want     string
		capacity bool
	}{
		{filtered(cluster.PlacementReason{Code: cluster.PlacementVolumeElsewhere, Volume: "data[0]", Node: "a", NodeState: cluster.UnavailableDraining}),
			"its volume \"data[0]\" is on this node: move it with `cluster volume move 'data[0]' -namespace prod -to NODE`", false},
		{filtered(cluster.PlacementReason{Code: cluster.PlacementVolumeElsewhere, Volume: "data", Node: "b"}),
			`on 2 nodes, host volume "data" is on node b`, false},
		{filtered(cluster.PlacementReason{Code: cluster.PlacementConstraint, Detail: "${meta.gpu} = yes"}),
			"on 2 nodes, the constraint ${meta.gpu} = yes is not met", false},
		{cluster.AllocMetric{NodesEvaluated: 1, NodesExhausted: 1}, "Resources exhausted on 1 node", true},
	} {
		if got, capacity := DrainBlocker(c.metric, "prod", "a"); got != c.want || capacity != c.capacity {
			t.Errorf("got  %s (%t)\nwant %s (%t)", got, capacity, c.want, c.capacity)
		}
	}
}

func TestServicesListsCausesBeforeDependents(t *testing.T) {
	n := &api.NodeImpact{Services: []api.ServiceImpact{
		{Name: "app", Outcome: api.OutcomeStaysDown, DependsOn: "db"}, {Name: "db", Outcome: api.OutcomeStaysDown}, {Name: "web", Outcome: api.OutcomeFailsOver}}}
	if got := Services(n, api.OutcomeStaysDown); len(got) != 2 || got[0].Name != "db" || n.Services[0].Name != "app" {
		t.Errorf("got %+v, want db and then app, with the input unchanged", got)
	}
}
