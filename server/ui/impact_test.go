package ui

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const impactRequest = "GET /v1/nodes/impact"

var atticID = cluster.ID{7}

// newImpactUI returns a UI whose node attic has a service of each outcome.
func newImpactUI(t *testing.T) *testUI {
	w := newTestUI(t)
	w.responses["GET "+api.AgentCluster.Path] = api.ClusterView{Leader: atticID}
	w.responses["GET "+api.NodesList.Path], w.responses["GET "+api.JobsConditions.Path] = []api.NodeListStub{}, []api.JobCondition{}
	w.responses["GET "+api.ProblemsList.Path] = api.ProblemList{}
	w.responses["GET /v1/node/"+atticID.String()] = api.ViewOf(&cluster.Node{ID: atticID, Name: "attic", Status: cluster.NodeStatusReady})
	w.responses[impactRequest] = []api.NodeImpact{{NodeID: atticID, Node: "attic", Outage: true, Hidden: 1,
		Quorum: &api.ClusterImpact{Reason: "two servers remain"},
		Services: []api.ServiceImpact{
			{JobID: "db", Name: "db", OnNode: 1, Outcome: api.OutcomeStaysDown, Reason: "its volume is on this node", Remedy: "Move it", Command: "cluster volume move data"},
			{JobID: "shop", Name: "shop", Outcome: api.OutcomeStaysDown, DependsOn: "db", Reason: "it depends on db"},
			{JobID: "web", Name: "web", Outcome: api.OutcomeFailsOver, To: []string{"cellar"}, Addresses: []api.AddressChange{{From: "a:80", To: "b:80"}}},
			{JobID: "mail", Name: "mail", Outcome: api.OutcomeUnaffected}},
		Volumes: []api.VolumeImpact{{Name: "data", BackedUpAt: time.Now().Add(-3 * time.Hour)}, {Name: "cache"}}}}
	return w
}

func TestOverviewSumsUpImpact(t *testing.T) {
	w := newImpactUI(t)
	w.responses[impactRequest] = append(w.responses[impactRequest].([]api.NodeImpact), api.NodeImpact{Node: "cellar"})
	w.wantPage("/ui/", "Losing attic (3 services) would cause an outage", `href="/ui/impact"`)
	w.wantPage(impactURL, `id="impact"`, "Losing attic", nodeImpactURL(atticID), "would take down 3 services", "cellar", "Nothing would stay down")
	delete(w.responses, impactRequest)
	w.wantPage("/ui/", "would stop is unknown", "<code>cluster upgrade</code>")
	w.responses["GET "+api.AgentCluster.Path] = api.ClusterView{}
	w.wantPage("/ui/", "No cluster leader", `!id="impact"`)
}

func TestRefreshDoesNotPredict(t *testing.T) {
	for _, path := range []string{"/ui/", api.NodePage(atticID)} {
		w := newImpactUI(t)
		if page := w.get(path, "Sec-Fetch-Dest", "empty").Body.String(); w.wasRequested(impactRequest) || !strings.Contains(page, "data-pending") {
			t.Errorf("%s: want a placeholder and no prediction:\n%s", path, page)
		}
	}
}

func TestNodePageShowsImpact(t *testing.T) {
	for _, path := range []string{api.NodePage(atticID), nodeImpactURL(atticID)} {
		newImpactUI(t).wantPage(path, `id="impact"`, "would take down 3 services", "Quorum: two servers remain", "1 service not shown", "1 service is unaffected",
			"Stays down", "Its volume is on this node", "It depends on db", "Move it", "cluster volume move data",
			"Fails over", "To cellar; its address a:80 becomes b:80", "cache", "All data", "Changes since the backup", "3 h ago", "!Degraded")
	}
}

func TestImpactOfUnknownNodeIsNotFound(t *testing.T) {
	w := newImpactUI(t)
	w.responses[impactRequest] = cluster.Errorf(cluster.CodeNotFound, "node not found")
	w.wantPage(nodeImpactURL(cluster.ID{8}), "Not found", "!cluster upgrade")
}

func TestDrainPreviewExplainsWhatStays(t *testing.T) {
	w, path := newImpactUI(t), api.NodePage(atticID)+"/drain"
	w.responses["GET "+api.AccessMay.URL(string(api.WriteNode))] = api.AuthzResult{}
	w.responses["GET /v1/node/"+atticID.String()+"/drain"] = []cluster.Move{
		{JobID: "db", Name: "db.db[0]", Stays: true, Why: "nested text"},
		{JobID: "report", Name: "report.run[0]", ToID: cluster.ID{2}, To: "study"}}
	w.wantPage(path, "Stays here: its volume is on this node", "It depends on db", "cluster volume move data", "1 service not shown", "cluster node maintain attic",
		"Planned migrations", "To cellar", "report.run[0]", "To study", "!Nested text", "!mail")
	delete(w.responses, impactRequest)
	w.wantPage(path, "It is unknown which services", "db.db[0]", "Nested text", "Planned migrations", "To study", `id="drain"`, "!node maintain")
}
