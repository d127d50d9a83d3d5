package ui

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// lastNight is the time of the test's failure. A synctest bubble starts 22 hours later.
var lastNight = time.Date(1999, 12, 31, 2, 0, 0, 0, time.UTC)

// populateHistory sets a day of metrics with a peak at lastNight, and a failure at that time.
func (test *testUI) populateHistory() {
	h := api.MetricsHistory{MetricsGrid: api.MetricsGrid{Start: lastNight.Add(-2 * time.Hour), Step: time.Hour, Points: 25},
		Missing: []api.MissingMetrics{{NodeName: hostileText, Reason: "it is down"}}}
	for _, metric := range []cluster.Metric{cluster.MetricCPU, cluster.MetricMemory, cluster.MetricThrottled, cluster.MetricReceived, cluster.MetricSize} {
		s := api.MetricSeries{MetricSource: api.MetricSource{Job: hostileText}, Metric: metric, Mean: make([]float32, 25), Peak: make([]float32, 25)}
		if metric == cluster.MetricMemory {
			s.Mean[2], s.Peak[2] = 100<<20, 400<<20
		}
		h.Series = append(h.Series, s)
	}
	test.responses["GET "+api.MetricsHistoryRead.Path] = h
	test.responses["GET "+api.ProjectRead.URL("x")] = api.Project{}
	test.responses["GET "+api.NodeMetricsHistoryRead.URL(cluster.ID{7}.String())] = h
	test.responses["GET "+api.IncidentsList.Path] = api.IncidentList{CompleteSince: lastNight.Add(-time.Hour), Incidents: []api.Incident{
		{Severity: api.SeverityCritical, Start: lastNight, End: lastNight.Add(2 * time.Hour), CauseTime: lastNight, Count: 3,
			Title: "shop/db down", Cause: hostileText, Namespace: "default", Project: "shop", JobID: "shop-db", Task: "db"},
		{Start: lastNight.Add(10 * time.Hour), Title: hostileText, User: hostileText},
	}}
}

func checkContains(t *testing.T, what, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(strings.ReplaceAll(html.UnescapeString(text), "\u00a0", " "), want) {
			t.Errorf("%s lacks %q", what, want)
		}
	}
}

func TestPagesChartTheRangeWithItsIncidents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestUI(t)
		w.populate()
		w.allow(api.ReadLogs)
		w.responses["GET /v1/job/x"].(*cluster.Job).ParentID = ""
		lastOutput := api.LogPage{Job: "shop-db", Task: "db", Since: lastNight.Add(-time.Hour), Until: lastNight}.Path()
		node := cluster.ID{7}.String()
		for page, filter := range map[string]string{"/ui/jobs/x@default": "job=x", "/ui/projects/x@default": "project=x", "/ui/clients/" + node: "node_id=" + node} {
			for _, path := range []string{page, page + "/curves"} {
				got := w.get(path + "?range=7d")
				checkContains(t, path, got.Body.String(), "mean 4 MiB, peak 400 MiB", `class="area" d="M37 75V0H62V75Z"`,
					`class="span" d="M50 -3H100"`, `class="span" d="M300 -3H600"`, "shop/db down", ", 3 times in 2 h", ", ongoing",
					`<a href="`+lastOutput+`" aria-label="Logs of shop/db down"`, "are missing: it is down", "record of incidents begins",
					`?range=7d#charts" aria-current`, `/curves?range=7d"`)
				checkContains(t, "the query for incidents", w.sent["GET "+api.IncidentsList.Path], filter, "since="+url.QueryEscape("1999-12-25T00:00:00Z"))
				if text := got.Body.String(); got.Code != http.StatusOK || strings.Contains(text, "<img") || strings.Contains(text, "throttling") {
					t.Errorf("%s: status %d, want 200, escaped text and no chart of throttling that did not happen", path, got.Code)
				}
			}
		}
		slice := api.LogPage{Project: "x", Since: lastNight.Add(-24 * time.Minute), Until: lastNight.Add(24 * time.Minute)}.Path()
		checkContains(t, "the project's page", w.get("/ui/projects/x@default?range=junk").Body.String(),
			slice+`" tabindex="-1"><title>Logs of this time</title><rect x="40" width="20"`, `?range=24h#charts" aria-current`)
	})
}

func TestHistoryIsLimitedAndLinksToLogsOnlyWithPermission(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	w.responses["GET "+api.AccessMay.URL(string(api.ReadLogs))] = api.AuthzResult{Refusal: "no"}
	w.responses["GET "+api.IncidentsList.Path] = api.IncidentList{CompleteSince: lastNight,
		Incidents: slices.Repeat([]api.Incident{{Start: lastNight, JobID: "x"}}, maxIncidents+2)}
	w.wantPage("/ui/jobs/x@default/curves", "<figcaption>Memory", "and 2 earlier", "!"+logsURL)
}

func TestLiveUpdateDoesNotQueryTheNodes(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	checkContains(t, "the update", w.get("/ui/projects/x@default?range=1h", "Sec-Fetch-Dest", "empty").Body.String(), `/curves?range=1h" data-pending`)
	if w.wasRequested("GET " + api.MetricsHistoryRead.Path) {
		t.Error("the update has read the metrics")
	}
	checkContains(t, "the polled section", w.get("/ui/projects/x@default/curves", "Sec-Fetch-Dest", "empty").Body.String(), "<figcaption>Memory")
}

func TestOlderVersionsAreNamedInsteadOfAnEmptyHistory(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	node := cluster.ID{7}.String()
	for _, path := range []string{api.MetricsHistoryRead.Path, api.NodeMetricsHistoryRead.URL(node), api.IncidentsList.Path} {
		w.responses["GET "+path] = cluster.Errorf(cluster.CodeNotFound, "404 page not found")
	}
	w.responses["GET /v1/client/history"] = cluster.History{Interval: 30e9, End: time.Now().UnixNano(),
		Series: []cluster.Series{{Subject: cluster.Subject{Figure: cluster.MetricMemory}, Values: []float64{1, 3}}}}
	checkContains(t, "the job's page", w.get("/ui/jobs/x@default/curves").Body.String(), "without the 30-day metrics history", "Incidents are not recorded yet")
	checkContains(t, "the node's page", w.get("/ui/clients/"+node+"/curves").Body.String(), "only its last six hours", "Mean 2 B, peak 3 B")
}

func TestChartCombinesTheSmallestServices(t *testing.T) {
	var h api.MetricsHistory
	for i := float32(0); i < 8; i++ {
		h.Series = append(h.Series, api.MetricSeries{MetricSource: api.MetricSource{Kind: api.MetricsOfJob, Job: fmt.Sprint("shop-s", i)},
			Metric: cluster.MetricCPU, Mean: []float32{i, -1}, Peak: []float32{2 * i, -1}})
	}
	cpu := serviceChartSpecs(&h, "shop")[0]
	if got := fmt.Sprint(cpu.series[5].Values, cpu.peaks[5]); !slices.Equal(cpu.names, []string{"s7", "s6", "s5", "s4", "s3", "3 others"}) || got != "[3 -1] [6 -1]" {
		t.Errorf("lines %q, the last with %s; want the five largest and the sum of the others", cpu.names, got)
	}
}

func TestIncidentLinks(t *testing.T) {
	atStart := "&around=" + logCursor{time: lastNight.UnixNano()}.String()
	for _, c := range []struct {
		incident    api.Incident
		mayReadLogs bool
		want        string
	}{
		{api.Incident{Project: "shop", Start: lastNight, End: lastNight}, true, api.LogPage{Project: "shop", Since: lastNight.Add(-5 * time.Minute), Until: lastNight.Add(time.Minute)}.Path() + atStart},
		{api.Incident{JobID: "web", Start: lastNight}, true, api.LogPage{Job: "web", Since: lastNight.Add(-5 * time.Minute)}.Path() + atStart},
		{api.Incident{JobID: "web", Task: "app", AllocID: cluster.ID{9}, CauseTime: lastNight}, true,
			api.LogPage{Job: "web", Task: "app", Alloc: cluster.ID{9}, Since: lastNight.Add(-time.Hour), Until: lastNight}.Path()},
		{api.Incident{JobID: "web"}, false, ""},
		{api.Incident{NodeID: cluster.ID{7}}, true, api.NodePage(cluster.ID{7})},
	} {
		if got := incidentLink(c.incident, c.mayReadLogs).URL; got != c.want {
			t.Errorf("%+v: got %q, want %q", c.incident, got, c.want)
		}
	}
}
