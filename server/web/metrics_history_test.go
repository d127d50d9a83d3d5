package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

// serveSelectedMetrics is a node with one series for each job and volume that a server selects, and
// one for a job that the selected project once had. That job has a route.
func serveSelectedMetrics(w http.ResponseWriter, r *http.Request) {
	var selection api.MetricsSelection
	json.NewDecoder(r.Body).Decode(&selection)
	var history api.MetricsHistory
	add := func(source api.MetricSource) {
		source.Namespace = selection.Namespace
		history.Series = append(history.Series, api.MetricSeries{MetricSource: source, Mean: make([]float32, selection.Points), Peak: make([]float32, selection.Points)})
	}
	for _, job := range selection.Jobs {
		add(api.MetricSource{Kind: api.MetricsOfJob, Job: job})
		if job == "removed" {
			add(api.MetricSource{Kind: api.MetricsOfRoute, Job: job, Name: "-route"})
		}
	}
	for _, name := range selection.Volumes {
		add(api.MetricSource{Kind: api.MetricsOfVolume, Name: name})
	}
	if selection.Project != "" {
		add(api.MetricSource{Kind: api.MetricsOfJob, Job: "removed"})
	}
	if selection.Namespace == "" {
		add(api.MetricSource{Kind: api.MetricsOfNode, Name: "host"})
	}
	json.NewEncoder(w).Encode(history)
}

func TestMetricsHistoryShowsOnlyWhatTheCallerMayRead(t *testing.T) {
	w := newTestAPI(t)
	w.populate("other")
	for _, id := range []string{"web", "db"} {
		w.expect("", "PUT /v1/jobs", fmt.Sprintf(`{"Job": {"ID": %q, "Meta": {"compose_project": "shop"}, "TaskGroups": [{"Name": "g",
			"Volumes": {"v": {"Type": "host", "Source": "%[1]s-data"}}, "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "true"}}]}]}}`, id), 200, "")
	}
	w.node = http.HandlerFunc(serveSelectedMetrics)
	w = w.requireAuth(map[string]string{
		"all":   `namespace "*" { policy = "read" }`,
		"jobs":  `namespace "default" { capabilities = ["read-job"] }`,
		"nodes": `node { policy = "read" }`,
		"web": `namespace "default" {
			job "web" { capabilities = ["read-job"] }
		}`,
	})
	const path = "GET /v1/metrics/history"
	nodePath := "GET " + api.NodeMetricsHistoryRead.URL(nodeID.String())
	for _, c := range []struct{ token, request, want string }{
		{"all", path + "?project=shop", "db removed web removed-route db-data web-data"},
		{"all", path + "?job=web", "web web-data"},
		{"jobs", path + "?project=shop", "db removed web removed-route"},
		{"web", path + "?project=shop", "web"},
		{"nodes", nodePath, "host"},
	} {
		var history api.MetricsHistory
		if err := json.Unmarshal([]byte(w.expect(c.token, c.request, "", 200, "")), &history); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, s := range history.Series {
			got = append(got, s.Job+s.Name)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s with the token %s: got %q, want %s", c.request, c.token, got, c.want)
		}
	}
	w.expect("web", path+"?job=db", "", 403, `for job "db"`)
	w.expect("nodes", path+"?project=shop", "", 403, "read-job")
	w.expect("all", nodePath, "", 403, "node:read")
	w.expect("all", path, "", 400, "either ?job or ?project")
	w.expect("all", path+"?job=web&since=1h", "", 400, "expected a time")
}
