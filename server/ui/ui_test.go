package ui

import (
	"encoding/json"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// populate sets responses with hostile text in every user-controlled field.
func (test *testUI) populate() {
	job := filled[api.JobCondition]()
	job.Condition, job.ParentID = cluster.ConditionUnhealthy, ""
	node := filled[api.NodeListStub]()
	node.Status, node.SchedulingEligibility, node.Drain = cluster.NodeStatusReady, cluster.NodeEligible, false
	alloc := filled[api.AllocListStub]()
	whole := filled[cluster.Job]()
	whole.Type, whole.Stop, whole.Periodic, whole.ParameterizedJob, whole.TaskGroups[0].Count = cluster.JobTypeService, false, nil, nil, 1
	one := &cluster.Allocation{ID: cluster.ID{7}, Job: &whole, TaskGroup: hostileText, NodeName: hostileText, ClientStatus: cluster.ClientRunning,
		Rare:       &cluster.AllocationExtra{ClientDescription: hostileText},
		TaskStates: []cluster.TaskState{{Name: hostileText, State: cluster.TaskRunning, Events: []cluster.TaskEvent{{Type: cluster.EventDriver, Time: 1, Details: &cluster.EventDetails{Message: hostileText}}}}}}
	why := filled[cluster.Diagnosis]()
	why.Condition = cluster.ConditionUnhealthy
	deployment := filled[cluster.Deployment]()
	deployment.Status = cluster.DeploymentRunning
	diff := filled[cluster.JobDiff]()
	machine := filled[cluster.Node]()
	machine.ID, machine.Status, machine.DrainStrategy = one.ID, cluster.NodeStatusReady, nil
	frame, _ := json.Marshal(cluster.FileFrame{File: "log", Data: []byte(hostileText)})
	at, of := "GET /v1/allocation/"+one.ID.String(), "GET /v1/client/allocation/"+one.ID.String()
	history := cluster.History{Interval: 1, End: 9, Series: []cluster.Series{{Subject: cluster.Subject{Task: hostileText, Service: hostileText, Check: hostileText, Figure: cluster.MetricPassed}, Values: []float64{0, 100}}}}
	for _, of := range []string{"", hostileText} { // the node and the task
		for _, figure := range []cluster.Metric{cluster.MetricCPU, cluster.MetricMemory, cluster.MetricReceived, cluster.MetricSent} {
			history.Series = append(history.Series, cluster.Series{Subject: cluster.Subject{Task: of, Figure: figure}, Values: []float64{1, 2}})
		}
	}
	test.responses = map[string]any{
		of + "/history":             history,
		"GET /v1/client/history":    history,
		"GET /v1/job/x":             &whole,
		"GET /v1/job/x/why":         &why,
		"GET /v1/job/x/allocations": []api.AllocListStub{alloc},
		"GET /v1/job/x/versions":    api.JobVersions{Versions: []*cluster.Job{&whole, &whole}, Diffs: []*cluster.JobDiff{&diff}},
		"GET /v1/job/x/deployment":  &deployment,
		"GET /v1/job/x/services":    filled[[]cluster.ServiceRegistration](),
		"GET /v1/job/x/submission":  api.JobSubmission{Source: hostileText},
		at:                          one,
		at + "/services":            filled[[]cluster.ServiceRegistration](),
		at + "/checks":              map[string]cluster.CheckStatus{hostileText: filled[cluster.CheckStatus]()},
		of + "/stats":               map[string]any{},
		"GET /v1/client/fs/logs/" + one.ID.String():  string(frame),
		"GET /v1/client/fs/ls/" + one.ID.String():    filled[[]cluster.FileEntry](),
		"GET /v1/node/" + one.ID.String():            api.ViewOf(&machine),
		"GET " + api.JobsConditions.Path:             []api.JobCondition{job},
		"GET " + api.ApplicationsList.Path:           api.ApplicationList{Applications: filled[[]api.Application](), Matches: 1, Total: 1},
		"GET " + api.ApplicationsUsage.Path:          filled[api.Usage](),
		"GET " + api.NodesList.Path:                  []api.NodeListStub{node},
		"GET " + api.ProblemsList.Path:               filled[api.ProblemList](),
		"GET " + api.NodesImpact.Path:                filled[[]api.NodeImpact](),
		"GET " + api.AllocsList.Path:                 []api.AllocListStub{alloc},
		"GET /v1/agent/cluster":                      filled[api.ClusterView](),
		"GET " + api.AccessRead.Path:                 api.Access{},
		"GET " + api.ACLMethodsList.Path:             []api.AuthMethodStub{{Name: hostileText, Type: cluster.ACLMethodOIDC}},
		"GET /v1/acl/token/self":                     filled[cluster.ACLToken](),
		"GET /v1/node/" + one.ID.String() + "/drain": filled[[]cluster.Move](),
	}
	test.populateAccess()
	test.populateHistory()
}

// editable matches text that the browser sends back. bidiOverride matches visible text with a
// right-to-left override.
var editable, bidiOverride = regexp.MustCompile(`(?s)<textarea.*?</textarea>`), regexp.MustCompile(`>[^<]*\x{202e}`)

func TestUserTextIsEscaped(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	telling := []string{"/ui/", "/ui/usage", "/ui/allocations/" + cluster.ID{7}.String(), "/ui/clients/" + cluster.ID{7}.String(), "/ui/jobs/x@default",
		impactURL, nodeImpactURL(cluster.ID{7}),
		"/ui/services", "/ui/services/x@default", "/ui/ingress", "/ui/certificates", "/ui/variables", "/ui/variables/var/x@default", "/ui/access", "/ui/access/policies/x", "/ui/search?q=" + url.QueryEscape(hostileText)} // these show user text
	for _, path := range append(telling, "/ui/jobs", "/ui/jobs?find="+url.QueryEscape(hostileText), "/ui/jobs?show="+url.QueryEscape(hostileText), "/ui/sign-in?to="+url.QueryEscape("/ui/"+hostileText),
		"/ui/jobs/x@"+url.PathEscape(hostileText), "/ui/allocations/"+cluster.ID{7}.String()+"/files?path="+url.QueryEscape(hostileText), "/ui/"+url.PathEscape(hostileText)) {
		got := w.get(path, "Cookie", "cluster-token=secret", "Referer", "http://example.com/ui/"+hostileText)
		text := got.Body.String()
		if strings.Contains(text, "<img") || strings.Contains(text, "{{") && !strings.Contains(text, "{{.}}") || strings.Contains(text, "ZgotmplZ") || !strings.HasSuffix(strings.TrimSpace(text), "</html>") {
			t.Errorf("%s: user text is not escaped, or the page is truncated:\n%s", path, text)
		}
		if slices.Contains(telling, path) && (got.Code != http.StatusOK || !strings.Contains(text, "&lt;img src=x onerror=alert(1)&gt;")) {
			t.Errorf("%s: status %d, want 200 and the escaped text in:\n%s", path, got.Code, text)
		}
		if bidiOverride.MatchString(editable.ReplaceAllString(text, "")) {
			t.Errorf("%s: the page contains a bidirectional override:\n%s", path, text)
		}
		if strings.Contains(text, "secret") {
			t.Errorf("%s shows the token", path)
		}
		if policy := got.Header().Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") || !strings.Contains(policy, "frame-ancestors 'none'") {
			t.Errorf("%s: policy %q, want default-src and frame-ancestors 'none'", path, policy)
		}
	}
}

func TestCrossSiteFormsAreRejected(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	form := url.Values{"token": {"secret"}}
	for _, c := range []struct {
		headers []string
		taken   bool
	}{
		{[]string{"Sec-Fetch-Site", "same-origin"}, true},
		{[]string{"Sec-Fetch-Site", "cross-site"}, false},
		{[]string{"Sec-Fetch-Site", "same-site"}, false},
		{[]string{"Sec-Fetch-Site", "none"}, false},
		{[]string{"Sec-Fetch-Site", "cross-site", "Origin", "http://example.com"}, false},
		{[]string{"Origin", "http://example.com"}, true}, // the request's own host
		{[]string{"Origin", "http://example.com:8080"}, false},
		{[]string{"Origin", "http://evil.example"}, false},
		{[]string{"Origin", "null"}, false},
		{nil, false},
	} {
		got := w.post("/ui/sign-in", form, c.headers...)
		if taken := got.Code == http.StatusSeeOther && got.Header().Get("Set-Cookie") != ""; taken != c.taken {
			t.Errorf("%q: status %d, accepted = %t, want %t", c.headers, got.Code, taken, c.taken)
		}
	}
}

// TestActionsCallAPI checks that actions use the user's token, and that denied ones have no button.
func TestActionsCallAPI(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	w.responses["PUT /v1/job/x/scale"], w.responses["DELETE /v1/job/x"], w.responses["PUT /v1/job/x/revert"] = api.JobRegisterResponse{}, api.JobDeregisterResponse{}, api.JobRegisterResponse{}
	id := cluster.ID{7}.String()
	w.responses["PUT /v1/deployment/promote/"+id], w.responses["PUT /v1/client/allocation/"+id+"/restart"], w.responses["PUT /v1/allocation/"+id+"/stop"] = map[string]any{}, map[string]any{}, map[string]any{}
	for _, path := range []string{"/v1/client/allocation/" + id + "/signal", "/v1/node/" + id + "/eligibility", "/v1/node/" + id + "/drain"} {
		w.responses["PUT "+path] = map[string]any{}
	}
	for _, c := range []struct{ at, form, asks string }{
		{"/ui/jobs/x@default/scale", "group=web&count=3", "PUT /v1/job/x/scale"},
		{"/ui/jobs/x@default/stop", "", "DELETE /v1/job/x"},
		{"/ui/jobs/x@default/revert", "version=1&newest=2", "PUT /v1/job/x/revert"},
		{"/ui/jobs/x@default/promote", "deployment=" + id, "PUT /v1/deployment/promote/" + id},
		{"/ui/allocations/" + id + "/restart", "", "PUT /v1/client/allocation/" + id + "/restart"},
		{"/ui/allocations/" + id + "/signal", "signal=SIGHUP", "PUT /v1/client/allocation/" + id + "/signal"},
		{"/ui/clients/" + id, "eligible=false", "PUT /v1/node/" + id + "/eligibility"},
		{"/ui/clients/" + id, "do=drain&deadline=1h", "PUT /v1/node/" + id + "/drain"},
		{"/ui/clients/" + id, "do=end&eligible=true", "PUT /v1/node/" + id + "/drain"},
		{"/ui/allocations/" + id + "/replace", "", "PUT /v1/allocation/" + id + "/stop"},
	} {
		form, _ := url.ParseQuery(c.form)
		w.requests = nil
		if got := w.post(c.at, form, "Cookie", "cluster-token=secret"); got.Code != http.StatusForbidden || w.wasRequested(c.asks+" secret") {
			t.Errorf("%s without an origin: status %d, want 403", c.at, got.Code)
		}
		if got := w.post(c.at, form, "Cookie", "cluster-token=secret", "Sec-Fetch-Site", "same-origin"); got.Code != http.StatusSeeOther || !w.wasRequested(c.asks+" secret") {
			t.Errorf("%s: %d\n%s\nwant a redirect and the request %s", c.at, got.Code, got.Body, c.asks)
		}
	}
	if got := w.post("/ui/jobs/x@default/scale", url.Values{"group": {"web"}, "count": {"many"}}, sameOriginHeaders...); got.Code != http.StatusBadRequest || !strings.Contains(got.Body.String(), "is not a valid number") {
		t.Errorf("invalid count: status %d, want 400:\n%s", got.Code, got.Body)
	}
	with := func(path string) bool { return strings.Contains(w.get(path).Body.String(), `method="post"`) }
	if with("/ui/jobs/x@default") {
		t.Error("a user without permissions sees action buttons")
	}
	w.responses["GET "+api.AccessMay.URL(string(api.AllocLifecycle))] = api.AuthzResult{}
	if text := w.get("/ui/jobs/x@default").Body.String(); !strings.Contains(text, "Restart…") || strings.Contains(text, "Stop…") {
		t.Errorf("want only the Restart button in\n%s", text)
	}
	for _, needs := range []api.Capability{api.SubmitJob, api.ScaleJob} {
		w.responses["GET "+api.AccessMay.URL(string(needs))] = api.AuthzResult{}
	}
	if !with("/ui/jobs/x@default") {
		t.Error("a user with all permissions sees no action buttons")
	}
}

func TestPurgeRequiresStoppedJob(t *testing.T) {
	w := newTestUI(t)
	job := &cluster.Job{ID: "x", Namespace: "default"}
	w.responses["GET /v1/job/x"], w.responses["DELETE /v1/job/x"] = job, api.JobDeregisterResponse{}
	if got := w.post("/ui/jobs/x@default/remove", nil, sameOriginHeaders...); got.Code != http.StatusConflict || w.wasRequested("DELETE /v1/job/x") {
		t.Errorf("purge a running job: status %d, want 409", got.Code)
	}
	job.Stop, job.JobModifyIndex = true, 7
	if got := w.post("/ui/jobs/x@default/remove", nil, sameOriginHeaders...); got.Code != http.StatusSeeOther || !strings.Contains(w.sent["DELETE /v1/job/x"], "job_modify_index=7&namespace=default&purge=true") {
		t.Errorf("purge a stopped job: status %d, want a redirect and a DELETE request:\n%s", got.Code, got.Body)
	}
}

func TestSignInAndOut(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	refused := cluster.Errorf(cluster.CodeForbidden, "Permission denied")
	for path := range w.responses {
		if !strings.Contains(path, "/acl/") {
			w.responses[path] = refused
		}
	}
	if got := w.get("/ui/jobs"); got.Code != http.StatusForbidden || !strings.Contains(got.Body.String(), `name="to" value="/ui/jobs"`) {
		t.Errorf("without a token: status %d, want 403 and the sign-in form:\n%s", got.Code, got.Body)
	}
	if got := w.get("/ui/jobs", "Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate"); got.Header().Get("Refresh") != "0;url=/ui/jobs" {
		t.Errorf("cross-site navigation: headers = %v, want a refresh that sends the cookie", got.Header())
	}
	got := w.post("/ui/sign-in", url.Values{"token": {" secret\n"}, "to": {"/ui/jobs"}}, sameOriginHeaders...)
	cookie := got.Header().Get("Set-Cookie")
	if got.Code != http.StatusSeeOther || got.Header().Get("Location") != "/ui/jobs" || !w.wasRequested("GET /v1/acl/token/self secret") {
		t.Fatalf("got %d to %q, want a redirect to /ui/jobs", got.Code, got.Header().Get("Location"))
	}
	for _, part := range []string{"cluster-token=secret", "Path=/ui/", "HttpOnly", "SameSite=Strict"} {
		if !strings.Contains(cookie, part) {
			t.Errorf("cookie %q lacks %s", cookie, part)
		}
	}
	if got := w.get("/ui/jobs", "Cookie", "cluster-token=secret"); got.Code != http.StatusForbidden || !w.wasRequested("GET /v1/jobs/why secret") || strings.Contains(got.Body.String(), `name="token"`) {
		t.Errorf("signed in without permission: status %d, want 403 and no sign-in form:\n%s", got.Code, got.Body)
	}
	for _, to := range []string{"https://evil.example/ui/", "//evil.example/ui/", "/v1/jobs", `/\evil.example`, ""} {
		if got := w.post("/ui/sign-in", url.Values{"token": {"secret"}, "to": {to}}, sameOriginHeaders...); got.Header().Get("Location") != "/ui/" {
			t.Errorf("target %q redirects to %q, want /ui/", to, got.Header().Get("Location"))
		}
	}
	w.responses["GET /v1/acl/token/self"] = refused
	if got := w.post("/ui/sign-in", url.Values{"token": {"wrong"}}, sameOriginHeaders...); got.Code != http.StatusForbidden || got.Header().Get("Set-Cookie") != "" {
		t.Errorf("a wrong token: %d, want 403 and no cookie", got.Code)
	}
	if got := w.get("/ui/jobs", "Cookie", "cluster-token=secret"); !strings.Contains(got.Body.String(), `name="token"`) || !strings.Contains(got.Header().Get("Set-Cookie"), "Max-Age=0") {
		t.Errorf("revoked token: status %d, want the sign-in form and a cleared cookie:\n%s", got.Code, got.Body)
	}
	if got := w.post("/ui/sign-out", nil, sameOriginHeaders...); !strings.Contains(got.Header().Get("Set-Cookie"), "Max-Age=0") {
		t.Errorf("cookie after signing out = %q, want Max-Age=0", got.Header().Get("Set-Cookie"))
	}
}

func TestNonUIPathsReachAPI(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET /v1/jobs"], w.responses["GET /"] = "jobs", "greeting"
	if got := w.get("/v1/jobs"); got.Body.String() != "jobs" || got.Header().Get("Content-Security-Policy") != "" {
		t.Errorf("/v1/jobs: %s, want the API's response", got.Body)
	}
	if got := w.get("/"); got.Body.String() != "greeting" {
		t.Errorf("/ for programs: %s, want the API's response", got.Body)
	}
	if got := w.get("/", "Accept", "text/html,*/*"); got.Header().Get("Location") != "/ui/" {
		t.Errorf("/ for browsers: %v, want a redirect to /ui/", got.Header())
	}
}

func TestChangesBecomeServerSentEvents(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET "+api.EventsStream.Path] = "{}\n" + `{"Index":41,"Events":[]}` + "\n" + `{"Index":42,"Events":[{"Topic":"Job"}]}` + "\n" + `{"Ind`
	if got := w.get("/ui/changes?topic=Job&index=40"); got.Body.String() != "id: 42\ndata: 42\n\n" || got.Header().Get("Content-Type") != "text/event-stream" {
		t.Errorf("got %v\n%s\nwant one server-sent event with ID 42", got.Header(), got.Body)
	}
}

// A node's operator can list jobs but not read their status. No page may claim that they are
// healthy or absent.
func TestHiddenJobsAreNotReportedHealthy(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET "+api.JobsConditions.Path] = []api.JobCondition{}
	w.responses["GET "+api.ProblemsList.Path] = api.ProblemList{}
	w.responses["GET "+api.NodesList.Path] = []api.NodeListStub{{Name: "a", Status: cluster.NodeStatusReady, SchedulingEligibility: cluster.NodeEligible}}
	for _, jobs := range [][]api.JobListStub{{}, {{ID: "web"}}} {
		w.responses["GET "+api.JobsList.Path] = jobs
		pages := w.get("/ui/").Body.String() + w.get("/ui/jobs").Body.String()
		for _, words := range []string{"Cluster is healthy", "Nothing runs here.", "No jobs yet"} {
			if strings.Contains(pages, words) != (len(jobs) == 0) {
				t.Errorf("with %d jobs: want %q only if there are none, in\n%s", len(jobs), words, pages)
			}
		}
	}
}

func TestNomadUIPathsRedirect(t *testing.T) {
	w := newTestUI(t)
	for path, want := range map[string]string{"/ui/servers": "/ui/#servers", "/ui/nodes": "/ui/clients", "/ui/variables/path/a/b": "/ui/variables"} {
		if got := w.get(path).Header().Get("Location"); got != want {
			t.Errorf("%s redirects to %q, want %q", path, got, want)
		}
	}
}
