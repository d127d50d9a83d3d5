package ui

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// wantPage checks that a page has the texts in order. A text that starts with ! must be absent.
func (test *testUI) wantPage(path string, texts ...string) {
	test.t.Helper()
	page := strings.ReplaceAll(test.get(path).Body.String(), "\u00a0", " ")
	_, page, _ = strings.Cut(page, "<main")
	rest := page
	for _, text := range texts {
		if absent, ok := strings.CutPrefix(text, "!"); ok {
			if strings.Contains(page, absent) {
				test.t.Errorf("%s has %q:\n%s", path, absent, page)
			}
			continue
		}
		var found bool
		if _, rest, found = strings.Cut(rest, text); !found {
			test.t.Fatalf("%s lacks %q, or has it too early:\n%s", path, text, page)
		}
	}
}

var errDenied = cluster.Errorf(cluster.CodeForbidden, "Permission denied")

func TestNodeListShowsUsedBesideReserved(t *testing.T) {
	synctest.Test(t, testNodeListShowsUsedBesideReserved)
}

func testNodeListShowsUsedBesideReserved(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET "+api.NodesList.Path] = []api.NodeListStub{}
	w.wantPage("/ui/clients", "No nodes")
	var has cluster.NodeResources
	has.Cpu.CpuShares, has.Memory.MemoryMB = 4000, 8192
	w.responses["GET "+api.NodesList.Path] = []api.NodeListStub{
		{ID: cluster.ID{1}, Name: "attic", Status: cluster.NodeStatusReady, SchedulingEligibility: cluster.NodeEligible, NodeResources: &has},
		{ID: cluster.ID{2}, Name: "cellar", Status: cluster.NodeStatusDown, NodeResources: &has},
	}
	w.responses["GET "+api.NodeStats.Path] = cluster.HostStats{CPUTicksConsumed: 69, Memory: cluster.HostMemory{Used: 1 << 30}}
	w.responses["GET "+api.NodesLoads.Path] = []api.NodeLoad{{NodeID: cluster.ID{1}, Instances: 3, CPU: 1200, MemoryMB: 2048}}
	w.wantPage("/ui/clients", "1 of 2 ready", "cellar", "unreachable", "attic", "4 GHz total", "69 MHz used", "1.2 GHz reserved", "1 GiB used", "2 GiB reserved")
	w.wantPage("/ui/clients?find=unreach", "cellar", "!attic", "! used")
	w.wantPage("/ui/clients?find=nothing", "No nodes match")
	w.responses["GET "+api.NodesLoads.Path] = errDenied
	w.wantPage("/ui/clients", "69 MHz used", "! reserved<")
	w.responses["GET "+api.NodesList.Path] = errDenied
	w.wantPage("/ui/clients", "Sign in", "!attic")
}

func TestImagesPage(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET "+api.ImagesList.Path] = []api.ImageListStub{}
	w.wantPage("/ui/images", "No pushed images")
	w.responses["GET "+api.NodesList.Path] = []api.NodeListStub{{ID: cluster.ID{1}, Name: "attic"}}
	w.responses["GET "+api.ImagesList.Path] = []api.ImageListStub{{DownHolders: []cluster.ID{{1}}, PushedImage: cluster.PushedImage{
		Namespace: "shop", Name: "docker.io/library/app:1", Parts: []cluster.ImagePart{{Size: 3 << 20}}, Holders: []cluster.ImageHolder{{NodeID: cluster.ID{1}, Whole: true}}}}}
	w.wantPage("/ui/images", ">app:1<", "in shop", "3 MiB", "attic", "down", "No live node", "!Remove")
	w.allow(api.SubmitJob)
	w.wantPage("/ui/images", "Remove…")
	remove := "DELETE /v1/image/docker.io/library/app:1"
	w.responses[remove] = ""
	got := w.post("/ui/images/remove", url.Values{"namespace": {"shop"}, "image": {"docker.io/library/app:1"}}, sameOriginHeaders...)
	if got.Code != http.StatusSeeOther || !strings.Contains(w.sent[remove], "namespace=shop") || strings.Contains(w.sent[remove], "force") {
		t.Errorf("got %d, sent %q; want a redirect and a request in namespace shop without force", got.Code, w.sent)
	}
}

func TestAuditPage(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET "+api.AccessLog.Path] = []cluster.AuditEntry{}
	w.wantPage("/ui/access/audit", "No audit log entries")
	node := cluster.ID{1}.String()
	w.responses["GET "+api.NodesList.Path] = []api.NodeListStub{{ID: cluster.ID{1}, Name: "attic"}}
	w.responses["GET "+api.AccessLog.Path] = []cluster.AuditEntry{
		{Number: 1, Who: "user root", Action: "make token", Object: "deputy (" + cluster.ID{9}.String() + ")", Through: node},
		{Number: 2, Who: "token deputy", Action: "drain node", Object: node, Result: "Permission denied"},
	}
	w.wantPage("/ui/access/audit", "Drain node", "attic", "Rejected: Permission denied", "Create token", "deputy (09000000)", "from node attic")
	w.wantPage("/ui/access/audit?show=rejected", "Drain node", "!Create token")
	w.wantPage("/ui/access/audit?find=ROOT", "Create token", "!Drain node")
	w.responses["GET "+api.AccessLog.Path] = errDenied
	w.wantPage("/ui/access/audit", "Sign in")
}

func TestCreateToken(t *testing.T) {
	w := newTestUI(t)
	create := "PUT " + api.ACLTokenCreate.Path
	w.responses["GET "+api.ACLPoliciesList.Path] = []*cluster.ACLPolicy{{Name: "readers"}}
	w.responses["GET "+api.ACLRolesList.Path] = []*cluster.ACLRole{}
	w.responses["GET "+api.AccessMay.URL(string(api.ManageAccess))] = api.AuthzResult{Refusal: "no"}
	w.responses[create] = cluster.ACLToken{Name: "ci", SecretID: "s3cret"}
	w.wantPage("/ui/access/new", "Sign in")
	w.allow(api.ManageAccess)
	w.wantPage("/ui/access/new", "readers", `value="2160h" selected`)
	for form, want := range map[string]string{
		"type=client&policy=readers&ttl=1h":             "Enter a name",
		"name=ci&type=client&ttl=1h":                    "Select at least one policy",
		"name=ci&type=management&policy=readers&ttl=1h": "do not limit a management token",
		"name=ci&type=management&ttl=0s":                "Select when the token expires",
	} {
		values, _ := url.ParseQuery(form)
		got := w.post("/ui/access/new", values, sameOriginHeaders...)
		page := got.Body.String()
		if got.Code != http.StatusBadRequest || !strings.Contains(page, want) || w.wasRequested(create) || values.Has("policy") != strings.Contains(page, `"readers" checked`) {
			t.Errorf("%s: %d\n%s\nwant 400 with %q", form, got.Code, page, want)
		}
	}
	w.responses["GET /v1/agent/cluster"] = map[string]any{"Authority": make([]byte, 32), "Servers": []map[string]string{{"HTTPS": "server:4646"}}}
	login := link.Login{Addresses: []string{"server:4646"}, Secret: "s3cret"}
	got := w.post("/ui/access/new", url.Values{"name": {"ci"}, "policy": {"readers"}, "ttl": {"24h"}}, sameOriginHeaders...)
	if !strings.Contains(got.Body.String(), "s3cret") || !strings.Contains(got.Body.String(), login.Text()) || got.Header().Get("Cache-Control") != "no-store" {
		t.Errorf("got %v\n%s\nwant the secret and login token, uncached", got.Header(), got.Body)
	}
	for _, want := range []string{`"Type":"client"`, `"Policies":["readers"]`, `"24h0m0s"`} {
		if !strings.Contains(w.sent[create], want) {
			t.Errorf("want %s in %s", want, w.sent[create])
		}
	}
}

func TestScheduleIsInItsTimeZone(t *testing.T) {
	job := &cluster.Job{Periodic: &cluster.PeriodicConfig{Enabled: true, Specs: []string{"0 4 * * *"}, TimeZone: "Europe/Berlin"}}
	s := newScheduleSection(job, nil, time.Date(2026, 3, 27, 12, 0, 0, 0, time.UTC))
	if len(s.Next) != maxNextLaunches || s.Next[0].Local != "Sat 28 Mar 2026, 04:00 CET" || s.Next[1].Local != "Sun 29 Mar 2026, 04:00 CEST" {
		t.Errorf("got %+v, want launches at 04:00 local time", s)
	}
	job.Periodic.Enabled = false
	if s := newScheduleSection(job, nil, time.Unix(0, 0)); len(s.Next) > 0 || s.Paused != "The schedule is disabled." {
		t.Errorf("got %+v, want a disabled schedule", s)
	}
}

func TestRunNow(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET /v1/job/x"] = &cluster.Job{ID: "x", Namespace: "default", Periodic: &cluster.PeriodicConfig{Enabled: true, Spec: "@daily"}}
	w.responses["GET /v1/job/x/why"] = &cluster.Diagnosis{}
	w.responses["PUT /v1/job/x/periodic/force"] = api.PeriodicForceResponse{LaunchedJobID: "x/periodic-1"}
	w.wantPage("/ui/jobs/x@default", "@daily", "UTC", "Next launches", "No recent runs", "!Run now")
	w.allow(api.DispatchJob)
	w.wantPage("/ui/jobs/x@default", "Run now", "!Stop…")
	if got := w.post("/ui/jobs/x@default/launch", nil, sameOriginHeaders...).Header().Get("Location"); got != jobURL("default", "x/periodic-1")+"?done=launched" {
		t.Errorf("redirected to %q, want the launch's page", got)
	}
}

func TestRunNowAsksBeforeOverlapping(t *testing.T) {
	w := newTestUI(t)
	w.allow(api.DispatchJob)
	w.responses["GET /v1/job/x"] = &cluster.Job{ID: "x", Namespace: "default", Periodic: &cluster.PeriodicConfig{Enabled: true, Spec: "@daily", ProhibitOverlap: true}}
	w.responses["GET /v1/job/x/why"] = &cluster.Diagnosis{}
	launches := []api.JobCondition{{ID: "x/periodic-1", ParentID: "x", Status: cluster.JobStatusDead}}
	w.responses["GET "+api.JobsConditions.Path] = launches
	w.wantPage("/ui/jobs/x@default", ">Run now<", "!Run anyway")
	launches[0].Status = cluster.JobStatusRunning
	w.wantPage("/ui/jobs/x@default", "Run now…", "x/periodic-1 has not finished", "Run anyway", "!>Run now<")
}

func TestJobPageShowsURLsAndImages(t *testing.T) { synctest.Test(t, testJobPageShowsURLsAndImages) }

func testJobPageShowsURLsAndImages(t *testing.T) {
	w := newTestUI(t)
	w.responses["GET /v1/job/x"] = &cluster.Job{ID: "x", Namespace: "default", TaskGroups: []cluster.TaskGroup{{Name: "web",
		Services: []cluster.Service{{Name: "shop", Tags: []string{"ingress.host=shop.example.org"}}},
		Tasks:    []cluster.Task{{Name: "server", Config: map[string]any{"image": "registry:5000/shop:1.2"}}}}}}
	w.responses["GET /v1/job/x/why"] = &cluster.Diagnosis{}
	w.responses["GET "+api.NodesList.Path] = errDenied
	w.wantPage("/ui/jobs/x@default", `href="https://shop.example.org"`, "registry:5000/shop<b>:1.2</b>")
	w.responses["GET "+api.NodesList.Path] = []api.NodeListStub{}
	w.wantPage("/ui/jobs/x@default", "!Public URLs")
	w.responses["GET "+api.NodesList.Path] = []api.NodeListStub{{Name: "attic"}}
	w.responses["GET "+api.IngressRead.Path] = `{"Entries": [{"Name": "https", "Address": "0.0.0.0:8443"}], "Routes": [
		{"Name": "a", "Protocol": "` + route.HTTP + `", "Rule": "Host(` + "`shop.example.org`" + `)", "Namespace": "default", "Job": "x"},
		{"Name": "b", "Protocol": "` + route.HTTP + `", "Rule": "Host(` + "`other.example.org`" + `)", "Namespace": "default", "Job": "y"}]}`
	w.wantPage("/ui/jobs/x@default", `href="https://shop.example.org:8443"`, "!other.example.org")
}

func TestPlainRules(t *testing.T) {
	for rule, want := range map[string]string{
		"Host(`a`) || Host(`b`)":                       "Host(`a`); Host(`b`)",
		"(Host(`a`) || Host(`b`)) && PathPrefix(`/x`)": "Host(`a`) && PathPrefix(`/x`); Host(`b`) && PathPrefix(`/x`)",
		"Host(`a`) || (Host(`b`) && Path(`/x`))":       "Host(`a`); Host(`b`) && PathPrefix(`/x`)",
		"!Host(`a`)":                                   "!Host(`a`)",
		"HostSNI(`a`)":                                 "HostSNI(`a`)",
	} {
		if got := strings.Join(plainRules(rule), "; "); got != want {
			t.Errorf("%s: got %s, want %s", rule, got, want)
		}
	}
}

func FuzzPlainRules(f *testing.F) {
	f.Add("(Host(`a`) || Host(`b`)) && PathPrefix(`/x`) ||| )")
	f.Fuzz(func(t *testing.T, rule string) {
		for _, plain := range plainRules(rule) {
			if plain != rule && !plainRule.MatchString(plain) {
				t.Errorf("got %q gives %q, want a plain rule", rule, plain)
			}
		}
	})
}
