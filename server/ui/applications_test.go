package ui

import (
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// newHomeUI serves the project shop, of whose containers one is on a node that is down, and the job dns.
func newHomeUI(t *testing.T) *testUI {
	w := newTestUI(t)
	w.allow(api.SubmitJob)
	w.responses["GET "+api.JobsConditions.Path], w.responses["GET "+api.ProblemsList.Path] = []api.JobCondition{}, api.ProblemList{}
	w.responses["GET "+api.ApplicationsList.Path] = api.ApplicationList{Total: 2, Matches: 2, Applications: []api.Application{
		{Namespace: "default", Name: "shop", Health: api.ProjectUnhealthy, HealthyServices: 1, TotalServices: 2, URLs: []string{"https://shop.example.org"},
			Backups: &api.ApplicationBackups{Volumes: 2, Missing: 1, Oldest: time.Now()}},
		{Namespace: "default", Name: "dns", JobID: "dns", Health: api.ProjectHealthy},
	}}
	w.responses["GET "+api.ApplicationsUsage.Path] = api.Usage{Missing: []api.MissingMetrics{{NodeName: "cellar", Reason: "it is down"}}, Tasks: []api.TaskUsage{
		{Namespace: "default", Project: "shop", JobID: "shop-web", CPU: 12, Memory: 30 << 20},
		{Namespace: "default", Project: "shop", JobID: "shop-web", CPU: 3, Memory: 10 << 20},
		{Namespace: "default", Project: "shop", JobID: "shop-db", CPU: -1, Memory: -1},
		{Namespace: "other", Project: "shop", JobID: "shop-web", CPU: 50, Memory: 50 << 20},
		{Namespace: "default", JobID: "dns", CPU: -1, Memory: -1},
	}}
	return w
}

func TestHomePageShowsApplications(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newHomeUI(t)
		w.wantPage("/ui/", "2 applications", `href="/ui/projects/shop@default"`, "Unhealthy", "1 of 2 services", `href="https://shop.example.org"`,
			"at least 15 %", "at least 40 MiB", "1 of 2 volumes never backed up",
			`href="/ui/jobs/dns@default"`, "CPU </span>unknown", "Memory </span>unknown", "Backup </span>unknown", "Usage on node cellar is unknown: it is down", "!No applications")
		w.responses["GET "+api.ApplicationsUsage.Path] = cluster.Errorf(cluster.CodeNotFound, "404 page not found")
		w.wantPage("/ui/", "CPU </span>unknown", "cluster upgrade", "!at least")
		w.responses["GET "+api.ApplicationsList.Path] = cluster.Errorf(cluster.CodeNotFound, "404 page not found")
		w.wantPage("/ui/", "Cannot list the applications", "cluster upgrade", `href="/ui/projects"`, "!No applications", "!0 applications")
	})
}

func TestEmptyHomePageLeadsToTheFirstDeployment(t *testing.T) {
	w := newHomeUI(t)
	w.responses["GET "+api.ApplicationsList.Path] = api.ApplicationList{}
	w.wantPage("/ui/", "No applications yet", "cluster up", `href="/ui/projects/deploy"`)
	if w.wasRequested("GET " + api.ApplicationsUsage.Path) {
		t.Error("the empty page has queried the nodes")
	}
	w.responses["GET "+api.AccessMay.URL(string(api.SubmitJob))] = api.AuthzResult{Refusal: "no"}
	w.wantPage("/ui/", "No applications are visible with your permissions", "!/ui/projects/deploy")
}

func TestHomePageReadsOnlyItsPartOfManyApplications(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newHomeUI(t)
		w.wantPage("/ui/", "!Filter by name", "!Next")
		few := len(w.requests)
		w.responses["GET "+api.ApplicationsList.Path] = api.ApplicationList{Total: 900, Matches: 600,
			Applications: slices.Repeat([]api.Application{{Name: "shop"}}, applicationsPerPage)}
		w.wantPage("/ui/?find=sh&page=2", "Filter by name", `data-lazy="/ui/usage?find=sh&amp;page=2"`, `href="/ui/?find=sh&amp;page=1"`, `href="/ui/?find=sh&amp;page=3"`)
		checkContains(t, "the query", w.sent["GET "+api.ApplicationsList.Path], "find=sh", "limit=25", "offset=50")
		if many := len(w.requests) - few; many != few {
			t.Errorf("the page made %d requests for many applications, and %d for two", many, few)
		}
	})
}

func TestPagesDoNotWaitForASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newHomeUI(t)
		home := w.responses
		w.populate()
		w.responses["GET "+api.ApplicationsList.Path] = home["GET "+api.ApplicationsList.Path]
		w.responses["GET /v1/job/x"].(*cluster.Job).ParentID = ""
		w.responses["GET "+api.ProjectRead.URL("x")] = api.Project{Services: []api.ProjectService{{JobID: "x"}}}
		silent := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		w.responses["GET "+api.ApplicationsUsage.Path], w.responses["GET "+api.MetricsHistoryRead.Path] = silent, silent
		id := cluster.ID{7}.String()
		for _, path := range []string{api.NodeStats.Path, api.NodeMetricsHistoryRead.URL(id), api.AllocStats.URL(id), api.AllocHistory.URL(id)} {
			w.responses["GET "+path] = silent
		}
		w.responses["GET /v1/node/"+id] = api.ViewOf(&cluster.Node{ID: cluster.ID{7}, Status: cluster.NodeStatusReady})
		for page, placeholders := range map[string][]string{
			"/ui/":                   {`/ui/usage?find=&page=0" data-pending`},
			"/ui/clients":            {"data-incomplete>"},
			"/ui/clients/" + id:      {"data-incomplete>", `/curves?range=24h" data-pending`},
			"/ui/allocations/" + id:  {"data-incomplete>"},
			"/ui/jobs/x@default":     {`/curves?range=24h" data-pending`},
			"/ui/projects/x@default": {`/usage" data-pending`, `/curves?range=24h" data-pending`},
		} {
			start := time.Now()
			checkContains(t, page, w.get(page).Body.String(), placeholders...)
			if waited := time.Since(start); waited > 2*quickTimeout { // of the fake clock
				t.Errorf("%s waited %v", page, waited)
			}
		}
	})
}

func TestHomePageNamesTheServicesOfProjects(t *testing.T) {
	web := cluster.JobKey{Namespace: "default", ID: "shop-web"}
	p := overviewPage{Nodes: []nodeCard{{Jobs: []jobOnNode{{Namespace: "default", ID: "shop-web"}, {Namespace: "other", ID: "shop-web"}}}},
		Events: []eventRow{{Subject: "job shop-web", job: web}, {Subject: "job shop-db", job: cluster.JobKey{ID: "shop-db"}, service: "shop/db"}, {Subject: "job dns"}}}
	p.nameServices([]api.JobCondition{{Namespace: "default", ID: "shop-web", DisplayName: "shop/web"}})
	got := []string{p.Nodes[0].Jobs[0].DisplayName, p.Nodes[0].Jobs[1].DisplayName, p.Events[0].Subject, p.Events[1].Subject, p.Events[2].Subject}
	if want := []string{"shop/web", "", "service shop/web", "service shop/db", "job dns"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
