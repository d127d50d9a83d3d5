package web

import (
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestUnknownNamespaceIsEmptyOnEveryRoute(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	for _, route := range api.Routes() {
		if route.Global || route.Later != "" || route == api.EventsStream || route == api.ProjectWebhook || route.Method != "GET" && route.Kind != api.Write {
			continue
		}
		body := ""
		if route.Method == "PUT" {
			body = `{"Job": ` + jobText("web") + `}`
		}
		got := w.doAs(root, "", route.Method, route.URL("web", "v1")+"?namespace=gone&type=host&version=0", body)
		switch {
		case got.Code == http.StatusNotFound, got.Code == http.StatusNoContent:
		case got.Code == http.StatusBadRequest && route.Method != "PUT" && !strings.Contains(got.Body.String(), "nonexistent"): // it needs more parameters
		case got.Code != http.StatusOK, route.Method == "PUT", strings.Contains(got.Body.String(), "team-web"):
			t.Errorf("%s %s: unexpected response %d %s", route.Method, route.Path, got.Code, got.Body.String())
		}
	}
	for _, c := range []struct {
		method, path string
		status       int
		body         string
	}{
		{"GET", "/v1/jobs", 200, "[]"},
		{"GET", "/v1/vars", 200, "[]"},
		{"GET", "/v1/allocations", 200, "[]"},
		{"GET", "/v1/job/web", 404, "job not found"},
		{"GET", "/v1/var/x", 404, "variable not found"},
		{"DELETE", "/v1/job/web", 200, `"EvalID":""`},
		{"DELETE", "/v1/var/x", 204, ""},
	} {
		if got := w.doAs(root, "", c.method, c.path+"?namespace=gone", ""); got.Code != c.status || !strings.Contains(got.Body.String(), c.body) {
			t.Errorf("%s %s: %d %s, want %d %q", c.method, c.path, got.Code, got.Body.String(), c.status, c.body)
		}
	}
	if got := w.doAs(root, "", "PUT", "/v1/search?namespace=gone", `{"Prefix": "w", "Context": "jobs"}`); got.Code != 200 || !strings.Contains(got.Body.String(), `"jobs":[]`) {
		t.Errorf("search: %d %s, want 200 and no jobs", got.Code, got.Body.String())
	}
}

func TestGoClientReportsUnknownNamespace(t *testing.T) {
	w := newTestAPI(t)
	_, _, err := w.client.Jobs(t.Context(), api.Query{Namespace: "gone"})
	if cluster.CodeOf(err) != cluster.CodeRejected || !strings.Contains(err.Error(), `nonexistent namespace "gone"`) {
		t.Errorf("code %q: %v, want a rejection of the nonexistent namespace", cluster.CodeOf(err), err)
	}
}

func TestNoRouteAnswersBadRequestWith500(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	for _, route := range api.Routes() {
		if route == api.EventsStream || route == api.AgentHealth || route.Needs == api.ActAsNode || route.Needs == api.ActAsServer {
			continue
		}
		args := []string{"nothing", "web", "default", alloc.ID.String(), alloc.DeploymentID.String(), nodeID.String()}
		if !strings.Contains(route.Path, "{") {
			args = args[:1]
		}
		for _, arg := range args {
			for _, body := range []string{"", "{}", "[", `{"Name": "*", "JobVersion": 9, "Job": {}}`} {
				method := strings.Replace(route.Method, api.Any, "GET", 1)
				if got := w.doAs(root, "", method, route.URL(arg, "v1"), body); got.Code == http.StatusInternalServerError {
					t.Errorf("%s %s with %q returned 500: %s", method, route.URL(arg, "v1"), body, got.Body)
				}
			}
		}
	}
}

func TestRefusedSettingsHaveStatus400(t *testing.T) {
	w := newTestAPI(t)
	for path, body := range map[string]string{
		api.SchedulerWrite.Path: `{"RejectJobRegistration": true}`,
		api.NodePoolCreate.Path: `{"Name": "p", "NodeIdentityTTL": "1h"}`,
		api.QuotaCreate.Path:    `{"Name": "q", "Limits": [{"Region": "global", "RegionLimit": {"Devices": [{"Name": "gpu"}]}}]}`,
	} {
		if got := w.do("PUT", path, body); got.status != 400 || got.header.Get(cluster.HeaderError) != "rejected" || !strings.Contains(got.body, "would not be enforced") {
			t.Errorf("%s: %d %s, want 400 \"would not be enforced\"", path, got.status, got.body)
		}
	}
	for _, ttl := range []string{`"24h"`, `86400000000000`} {
		if got := w.do("PUT", api.NodePoolCreate.Path, `{"Name": "p", "NodeIdentityTTL": `+ttl+`}`); got.status != 200 || !strings.Contains(got.body, "ignored NodeIdentityTTL") {
			t.Errorf("Nomad's default TTL %s: %d %s, want 200 with a warning", ttl, got.status, got.body)
		}
	}
}
