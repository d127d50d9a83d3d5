package clitest

import (
	"time"

	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// impacts returns fixed predictions for the node with that ID, or for all. In a lopsided cluster, the
// second node has a service of each outcome.
func (f *Cluster) impacts(node string) []api.NodeImpact {
	var all []api.NodeImpact
	for _, n := range f.Nodes {
		all = append(all, api.NodeImpact{NodeID: n.ID, Node: n.Name})
	}
	if f.lopsided {
		all[0].Outage, all[0].Quorum = true, &api.ClusterImpact{Lost: true, Reason: "it is the only server", Remedy: "Add two servers"}
		stuck := func(name, volume string) api.ServiceImpact {
			return api.ServiceImpact{Name: name, Outcome: api.OutcomeStaysDown, Reason: `its volume "` + volume + `" is on this node`,
				Remedy: "Move the volume", Command: "cluster volume move " + volume + " -to NODE"}
		}
		n := &all[1]
		n.Outage, n.Hidden, n.Ingress = true, 1, &api.ClusterImpact{Reason: "the virtual IP moves to n1"}
		n.Services = []api.ServiceImpact{
			stuck("shop/db", "shop_data"), stuck("two\nlines", "wiki_data"),
			{Name: "shop/web", Outcome: api.OutcomeStaysDown, DependsOn: "shop/db", Reason: "it depends on shop/db"},
			{Name: "queue", Outcome: api.OutcomeDegraded, Running: 2, RunningAfter: 1, Reason: "no other node has enough memory"},
			{Name: "api", Namespace: "prod", Outcome: api.OutcomeFailsOver, To: []string{"n1", "n1"}, Delay: 90 * time.Second,
				Addresses: []api.AddressChange{{From: "192.0.2.8:80", To: "192.0.2.7:80"}}},
			{Name: "mail", Outcome: api.OutcomeUnaffected},
		}
		n.Volumes = []api.VolumeImpact{{Name: "shop_data", BackedUpAt: Now.Add(-7 * time.Hour)},
			{Name: "wiki_data", Reason: "its backups are on this node", Remedy: "Store backups on another host"}}
	}
	return lists.Filter(all, func(n api.NodeImpact) bool { return node == "" || n.NodeID.String() == node })
}
