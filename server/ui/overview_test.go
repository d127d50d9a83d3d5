package ui

import (
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestOverviewWarnsOfMissingCgroups(t *testing.T) {
	var p overviewPage
	p.addNodes([]api.NodeListStub{
		{Name: "pi1", Status: cluster.NodeStatusReady, MissingCgroups: []string{"memory"}},
		{Name: "pi2", Status: cluster.NodeStatusReady, MissingCgroups: []string{"memory"}},
	}, nil)
	if len(p.Notes) != 1 || !strings.HasPrefix(p.Notes[0].Text, "On 2 nodes, such as pi1, the memory cgroup") {
		t.Errorf("notes: %+v, want one about the memory cgroup on 2 nodes", p.Notes)
	}
}

func TestOverviewShowsProblemList(t *testing.T) {
	down := api.Problem{ID: "n", Code: api.ProblemNodeDown, Severity: api.SeverityCritical, Title: "Node b is down", NodeID: cluster.ID{1}, Remedy: "Start it"}
	effect := api.Problem{Code: api.ProblemJobUnhealthy, CausedBy: "n", Title: "Job db is down", Namespace: "default", JobID: "db"}
	warning := api.Problem{Code: api.ProblemBackupOverdue, Severity: api.SeverityWarning, Title: "Backup is overdue"}
	for name, c := range map[string]struct {
		response any
		want     []string
	}{
		"none":       {api.ProblemList{}, []string{"Cluster is healthy"}},
		"with cause": {api.ProblemList{Problems: []api.Problem{down, effect}}, []string{"2 problems", `data-code="node-down"`, `Effect: <a href="/ui/jobs/db@default">Job db is down`, "Start it."}},
		"many":       {api.ProblemList{Problems: slices.Repeat([]api.Problem{warning}, 120)}, []string{"120 warnings", "<summary>100 more", "12 more are listed"}},
		"hidden":     {api.ProblemList{Hidden: 1}, []string{"1 problem needs more permissions"}},
		"old server": {cluster.Errorf(cluster.CodeNotFound, "no route"), []string{"1 warning", "cluster upgrade"}},
	} {
		w := newTestUI(t)
		w.responses["GET "+api.JobsConditions.Path], w.responses["GET "+api.ProblemsList.Path] = []api.JobCondition{}, c.response
		page := w.get("/ui/").Body.String()
		for _, want := range c.want {
			if !strings.Contains(page, want) {
				t.Errorf("%s: the page lacks %q:\n%s", name, want, page)
			}
		}
	}
}

func TestOverviewDoesNotCallAnUnseenClusterHealthy(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET "+api.JobsConditions.Path], w.responses["GET "+api.ProblemsList.Path] = []api.JobCondition{{ID: "web"}}, api.ProblemList{}
	w.responses["GET "+api.NodesList.Path] = errDenied
	w.wantPage("/ui/", "No problems are visible with your permissions", "!Cluster is healthy")
}

func TestProblemLinksToItsObject(t *testing.T) {
	client, server, volume := cluster.ID{1}, cluster.ID{2}, cluster.ID{3}
	for want, p := range map[string]api.Problem{
		api.NodePage(client):             {NodeID: client},
		"/ui/#servers":                   {NodeID: server},
		"/ui/volumes/" + volume.String(): {NodeID: client, VolumeID: volume},
		"":                               {Code: api.ProblemQuorumAtRisk},
	} {
		if got := problemURL(p, []api.NodeListStub{{ID: client}}); got != want {
			t.Errorf("%+v links to %q, want %q", p, got, want)
		}
	}
}
