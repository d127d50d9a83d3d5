package ui

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestConflictingRunShowsNewPlan(t *testing.T) {
	w := newTestUI(t)
	w.responses["PUT "+api.JobsParse.Path] = &cluster.Job{ID: "x", Namespace: "default"}
	w.responses["PUT /v1/job/x/plan"] = api.JobPlanResponse{JobModifyIndex: 9}
	w.responses["PUT "+api.JobsRegister.Path] = cluster.Errorf(cluster.CodeConflict, "Enforcing job modify index 7: job exists with conflicting job modify index: 9")
	got := w.post("/ui/jobs/run", url.Values{"do": {"run"}, "index": {"7"}, "source": {"job"}}, sameOriginHeaders...).Body.String()
	if !strings.Contains(got, "The job has changed since you planned it") || !strings.Contains(got, `name="index" value="9"`) || strings.Contains(got, "Enforcing") {
		t.Errorf("want a conflict notice and a new plan in:\n%s", got)
	}
}

func TestEditKeepsNamespaceAndFormat(t *testing.T) {
	const text = `{"Job": {"ID": "x", "Type": "batch", "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}]}]}}`
	for format, source := range map[string]string{"hcl2": "job", "json": text} {
		w := newTestUI(t)
		w.responses["GET /v1/job/x"] = &cluster.Job{ID: "x", Namespace: "shop", Version: 3}
		w.responses["GET /v1/job/x/submission"] = api.JobSubmission{Source: source, Format: format}
		w.responses["PUT "+api.JobsParse.Path] = func(body string) any { // with or without defaults
			if strings.Contains(body, `"Canonicalize":true`) || strings.Contains(body, "namespace") {
				return &cluster.Job{ID: "x", Namespace: "default"}
			}
			return &cluster.Job{ID: "x"}
		}
		w.responses["PUT /v1/job/x/plan"] = api.JobPlanResponse{JobModifyIndex: 9}
		w.responses["PUT "+api.JobsRegister.Path] = api.JobRegisterResponse{}
		form := url.Values{"do": {"run"}, "index": {"9"}, "source": {source}}
		page := w.get("/ui/jobs/run?from=x@shop").Body.String()
		for _, field := range regexp.MustCompile(`type="hidden" name="(\w+)" value="(\w+)"`).FindAllStringSubmatch(page, -1) {
			form.Set(field[1], field[2])
		}
		if got := w.post("/ui/jobs/run", form, sameOriginHeaders...); got.Code != http.StatusSeeOther || !strings.HasSuffix(got.Header().Get("Location"), "x@shop?done=submitted") {
			t.Errorf("%s: %d %s\n%s\nwant a redirect to the job in shop", format, got.Code, got.Header().Get("Location"), got.Body)
		}
		if sent := w.sent["PUT "+api.JobsRegister.Path]; !strings.Contains(sent, `"Namespace":"shop"`) || !strings.Contains(sent, `"Format":"`+format+`"`) {
			t.Errorf("%s: %s, want the namespace shop and that format", format, sent)
		}
		form.Set("do", "plan")
		if got := w.post("/ui/jobs/run", form, sameOriginHeaders...).Body.String(); !strings.Contains(got, "Plan: update x") || !strings.Contains(got, `name="namespace" value="shop"`) {
			t.Errorf("%s: %s, want an update plan in shop", format, got)
		}
		form.Set("source", map[string]string{"hcl2": "job in namespace", "json": strings.Replace(text, `"ID"`, `"Namespace": "default", "ID"`, 1)}[format])
		if got := w.post("/ui/jobs/run", form, sameOriginHeaders...).Body.String(); strings.Contains(got, "in shop</span>") {
			t.Errorf("%s: a job that names the default namespace is planned in another: %s", format, got)
		}
	}
}

func TestBareVariableValuesAreQuoted(t *testing.T) {
	for line, want := range map[string]string{
		"program=/a/path": `program = "/a/path"`, "name = web ": `name = "web"`, "price=${5}": `price = "$${5}"`,
		"count=3": "count=3", `name = "web"`: `name = "web"`, `all = ["a"]`: `all = ["a"]`, "on = true": "on = true",
	} {
		if got := quoteBareValues(line); got != want {
			t.Errorf("quoteBareValues(%s) = %s, want %s", line, got, want)
		}
	}
}

func TestOnlyHTTPEndpointsAreLinked(t *testing.T) {
	job := &cluster.Job{TaskGroups: []cluster.TaskGroup{{Networks: []cluster.Network{{DynamicPorts: []cluster.Port{{Label: "sql", To: 5432}}}}, Services: []cluster.Service{
		{Name: "web"}, {Name: "safe", Checks: []cluster.Check{{Type: cluster.CheckHTTP, Protocol: "https"}}}, {Name: "db", PortLabel: "sql"}, {Name: "own", AddressMode: "alloc"}, {Name: "rpc", Checks: []cluster.Check{{Type: cluster.CheckGRPC}}},
		{Name: "syslog", PortLabel: "udp"}, {Name: "names", Tags: []string{"ingress.port=5353/udp"}}, {Name: "game", Tags: []string{"traefik.udp.routers.game.entrypoints=game"}},
		{Name: "shop", PortLabel: "sql", Tags: []string{"ingress.host=shop.example.org"}}}}}}
	for name, want := range map[string]string{"web": "http://192.0.2.7:20001/", "safe": "https://192.0.2.7:20001/", "db": "", "own": "", "rpc": "", "syslog": "", "names": "", "game": "", "shop": "http://192.0.2.7:20001/"} {
		if got := browserURL(job, &cluster.ServiceRegistration{ServiceName: name, Address: "192.0.2.7", Port: 20001}); got != want {
			t.Errorf("%s: URL = %q, want %q", name, got, want)
		}
	}
}

func TestSecretsDirDoesNotPromptSignIn(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	id := cluster.ID{7}.String()
	w.responses["GET /v1/client/fs/ls/"+id] = cluster.Errorf(cluster.CodeForbidden, "the secrets of tasks cannot be read")
	w.allow(api.ReadFS)
	if got := w.get("/ui/allocations/" + id + "/files?path=/web/secrets"); got.Code != http.StatusForbidden || !strings.Contains(got.Body.String(), "Only the task can read") || strings.Contains(got.Body.String(), `name="token"`) {
		t.Errorf("got %d\n%s\nwant 403 without a sign-in form", got.Code, got.Body)
	}
}

// TestControlCharsAreStripped also checks that editable text is unchanged.
func TestControlCharsAreStripped(t *testing.T) {
	const page = "<a title=\"\x1b[1mbold\u202e\" href=\"\u202e\">" + "<pre>\x1b[31mred\x1b[0m \x1b]0;title\x07and\x1b(B plain</pre><textarea>\x1b[1m</textarea>"
	if got := string(stripControlChars([]byte(page))); got != "<a title=\"bold\" href=\"\u202e\"><pre>red and plain</pre><textarea>\x1b[1m</textarea>" {
		t.Errorf("got %q, want control characters removed outside links and inputs", got)
	}
}

func TestRestartingAllocIsNotShownAsRunning(t *testing.T) {
	a := &api.AllocListStub{}
	a.ClientStatus = cluster.ClientRunning
	a.TaskStates = map[string]cluster.TaskStateView{"web": {State: cluster.TaskPending, Restarts: 2}}
	if got := newAllocRow(a); got.State != "waiting to restart" || got.Condition != cluster.ConditionChanging {
		t.Errorf("got %+v, want \"waiting to restart\"", got)
	}
}
