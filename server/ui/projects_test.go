package ui

import (
	"encoding/json"
	"html"
	"maps"
	"net/http"
	"net/url"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const shopPage = "/ui/projects/shop@prod"

// respond sets the response of a route of the project shop.
func (test *testUI) respond(route api.Route, response any) {
	test.responses[route.Method+" "+route.URL("shop")] = response
}

// newProjectUI serves a healthy project from Git to a user who may deploy it.
func newProjectUI(t *testing.T) (*testUI, *api.Project) {
	w := newTestUI(t)
	w.allow(api.SubmitJob, api.ReadLogs)
	p := &api.Project{ProjectSummary: api.ProjectSummary{Name: "shop", Namespace: "prod", Source: api.SourceGit, Health: api.ProjectHealthy, Sync: api.SyncInSync},
		Settings: &api.ProjectSettings{Git: &api.GitSource{URL: "https://git.example.org/shop.git"}}, SettingsIndex: 7,
		Services: []api.ProjectService{{Name: "web", JobID: "shop-web", Health: api.ProjectHealthy, URLs: []string{"https://shop.example.org"}}}}
	w.respond(api.ProjectRead, p)
	w.respond(api.ProjectRevisionsList, []api.ProjectRevision{{Number: 2}, {Number: 1, UploadID: "u1"}})
	w.respond(api.ProjectRunCreate, api.ProjectRun{ID: "new"})
	return w, p
}

func TestProjectPageOffersWhatApplies(t *testing.T) {
	waiting := api.ProjectRun{ID: "r1", Kind: api.RunSync, ProjectRunResult: api.ProjectRunResult{State: api.RunWaiting, Confirmations: []api.ProjectConfirmation{{Question: "Drop it?"}}}}
	for name, c := range map[string]struct {
		change func(*testUI, *api.Project)
		want   []string
	}{
		"git": {func(*testUI, *api.Project) {}, []string{"Sync…", "Check now", "Stop…", `href="https://shop.example.org"`, "rollback?revision=1", "edit?upload=u1",
			"!rollback?revision=2", "!>Start<", "!Apply updates", "!Webhook URL"}},
		"CLI": {func(_ *testUI, p *api.Project) { p.Source, p.Settings = api.SourceCLI, nil }, []string{"Stop…", "Settings", "!Sync…", "!Check now", "!Pause syncing"}},
		"reader": {func(w *testUI, p *api.Project) {
			p.Runs = []api.ProjectRun{waiting}
			w.responses["GET "+api.AccessMay.URL(string(api.SubmitJob))] = api.AuthzResult{Refusal: "no"}
		}, []string{"Drop it?", "!Sync…", "!Remove", "!Roll back", "!Settings", "!Confirm and apply"}},
		"stopped": {func(_ *testUI, p *api.Project) { p.Paused, p.Services[0].Health = true, api.ProjectStopped }, []string{">Start<", "Resume", "!Stop…"}},
		"drift":   {func(_ *testUI, p *api.Project) { p.Services[0].Drift = api.DriftEdited }, []string{"Drift: edited", "rollback?revision=2"}},
		"impossible rollback": {func(w *testUI, _ *api.Project) {
			w.respond(api.ProjectRevisionsList, []api.ProjectRevision{{Number: 3}, {Number: 2}, {Number: 1, Obstacle: "its image is gone"}})
		}, []string{"its image is gone", "rollback?revision=2", "!rollback?revision=1"}},
		"waiting": {func(_ *testUI, p *api.Project) { p.Runs = []api.ProjectRun{waiting} }, []string{"Drop it?", `action="` + shopPage + `/runs/r1"`}},
		"superseded": {func(_ *testUI, p *api.Project) {
			p.Runs = []api.ProjectRun{{ID: "r2", Kind: api.RunSync, ProjectRunResult: api.ProjectRunResult{State: api.RunRunning}}, waiting}
		}, []string{"View progress", "!Drop it?"}},
		"keys": {func(_ *testUI, p *api.Project) { p.DeployKey, p.HasWebhook = "ssh-ed25519 AAAA", true },
			[]string{`value="ssh-ed25519 AAAA"`, `value="http://example.com/v1/project/shop/webhook?namespace=prod"`}},
		"new digest": {func(_ *testUI, p *api.Project) {
			p.Updates = []api.ImageUpdate{{Digest: "a", NewDigest: "b", NewTag: "17"}}
		},
			[]string{"New digest", "Newer tag", "Apply updates", "!Up to date"}},
	} {
		t.Run(name, func(t *testing.T) {
			w, p := newProjectUI(t)
			c.change(w, p)
			w.expect(w.get(shopPage), http.StatusOK, c.want...)
		})
	}
}

func TestFailedImageCheckIsNotShownAsCurrent(t *testing.T) {
	w, p := newProjectUI(t)
	p.Updates = []api.ImageUpdate{{Image: "db:16", Digest: "a"}}
	w.expect(w.get(shopPage), http.StatusOK, "Up to date")
	p.Updates[0].Error = "rate limit"
	w.expect(w.get(shopPage), http.StatusOK, "Check failed", "rate limit", "!Up to date")
	p.Updates, p.UncheckedImages = nil, []api.UncheckedImage{{Image: "db:16", Reason: "the list was cut", Failed: true}}
	w.expect(w.get(shopPage), http.StatusOK, "not fully checked", "Check failed", "the list was cut")
}

func TestRepositoryTextStaysText(t *testing.T) {
	const markup = "<i>`x`</i> 2020-01-02T03:04:05Z" // also what formatMessage would convert
	commit := &api.GitCommit{Hash: "<i>", Subject: "subject" + markup, Author: "author" + markup}
	run := filled[api.ProjectRun]()
	run.Commit, run.State, run.Detail.Plan[0].Diff.Type = commit, api.RunWaiting, cluster.DiffEdited
	project := filled[api.Project]()
	project.Commit, project.Runs, project.Services[0].URLs = commit, []api.ProjectRun{run}, []string{"javascript:alert(1)", hostileText}
	w, _ := newProjectUI(t)
	w.respond(api.ProjectRead, project)
	w.respond(api.ProjectRunRead, run)
	w.respond(api.ProjectRevisionsList, []api.ProjectRevision{{Commit: commit, By: hostileText, Changed: []string{hostileText}}})
	w.respond(api.ProjectUploadRead, filled[api.ProjectUpload]())
	w.respond(api.ProjectRollback, filled[api.ProjectChange]())
	w.responses["GET "+api.ProjectsList.Path] = []api.ProjectSummary{project.ProjectSummary}
	subject, author := html.EscapeString(commit.Subject), html.EscapeString(commit.Author)
	for path, want := range map[string][]string{"/ui/projects": {subject}, shopPage: {subject, author}, shopPage + "/runs/r1": {subject, author},
		shopPage + "/edit?run=r1": nil, shopPage + "/settings": nil, shopPage + "/rollback": nil} {
		w.expect(w.get(path), http.StatusOK, append(want, "&lt;img", "!<img", "!<i>", `!href="javascript`, "!ZgotmplZ")...)
	}
}

func TestProjectActionsCallAPI(t *testing.T) {
	for _, c := range []struct {
		action, form string
		route        api.Route
		sent, next   string
	}{
		{"sync", "pull=true", api.ProjectRunCreate, `namespace=prod {"Kind":"sync","Pull":true}`, "/runs/new"},
		{"diff", "", api.ProjectRunCreate, `namespace=prod {"Kind":"diff"}`, "/runs/new"},
		{"images", "", api.ProjectRunCreate, `namespace=prod {"Kind":"images"}`, "/runs/new"},
		{"check", "", api.ProjectCheck, "block=true&namespace=prod", "done=checked"},
		{"pause", "", api.ProjectPause, "namespace=prod", "done=paused"},
		{"resume", "", api.ProjectResume, "namespace=prod", "done=resumed"},
		{"stop", "", api.ProjectStop, "namespace=prod", "done=stop"},
		{"start", "", api.ProjectStart, "namespace=prod", "done=start"},
		{"rollback", "revision=3", api.ProjectRollback, `namespace=prod {"Revision":3}`, "done=rollback"},
		{"remove", "", api.ProjectDelete, "namespace=prod", "projects?done=forgotten"},
		{"remove", "jobs=true", api.ProjectDown, "namespace=prod", "projects?done=remove"},
		{"runs/r1", "do=cancel", api.ProjectRunCancel, "id=r1&namespace=prod", "/runs/r1"},
	} {
		w, _ := newProjectUI(t)
		w.respond(c.route, api.ProjectRun{ID: "new"})
		if got := w.post(shopPage+"/"+c.action, nil); got.Code != http.StatusForbidden || len(w.requests) > 0 {
			t.Errorf("%s from another site: status %d, want 403", c.action, got.Code)
		}
		w.expect(w.submit(shopPage+"/"+c.action, c.form), http.StatusSeeOther, c.next)
		w.expectSent(c.route, "shop", c.sent)
	}
}

func TestProjectKeepsItsSettingsIfItsJobsCannotBeRemoved(t *testing.T) {
	w, _ := newProjectUI(t)
	w.respond(api.ProjectDown, cluster.Errorf(cluster.CodeRejected, "it is locked"))
	w.expect(w.submit(shopPage+"/remove", "jobs=true"), http.StatusUnprocessableEntity, "It is locked", "!Nothing was changed")
	if w.wasRequested("DELETE " + api.ProjectDelete.URL("shop")) {
		t.Error("the settings were deleted")
	}
}

func TestRollbackSaysThatDataIsNotRestored(t *testing.T) {
	w, _ := newProjectUI(t)
	w.respond(api.ProjectRollback, api.ProjectChange{Revision: 1, Jobs: []string{"shop-web", "shop-db"}, Stateful: []string{"shop-db"},
		Values: map[string][]string{"shop-web": {"TOKEN", "TZ"}}})
	w.expect(w.get(shopPage+"/rollback?revision=1"), http.StatusOK, "TOKEN, TZ", "does not restore data", "write to a volume: <b>shop-db</b>", `name="revision" value="1"`)
	w.expectSent(api.ProjectRollback, "shop", `namespace=prod {"Revision":1,"DryRun":true}`)
}

func TestImpossibleRevertIsNotOffered(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	w.allow(api.SubmitJob)
	w.responses["GET "+api.JobVersionsList.URL("x")] = api.JobVersions{Versions: []*cluster.Job{{Version: 3}, {Version: 2}, {Version: 1}},
		Obstacles: map[uint64]string{1: "its image is gone"}}
	w.expect(w.get("/ui/jobs/x@default"), http.StatusOK, "image is gone", "Revert to version 2", "!Revert to version 1")
}

func TestRevertShowsItsWarnings(t *testing.T) {
	w := newTestUI(t)
	w.populate()
	w.responses["PUT /v1/job/x/revert"] = api.JobRegisterResponse{Warnings: "the job is unchanged"}
	w.expect(w.post("/ui/jobs/x@default/revert", url.Values{"version": {"1"}, "newest": {"2"}}, "Sec-Fetch-Site", "same-origin"), http.StatusOK, "he job is unchanged")
}

func TestRefusedRollbackOffersTheStoredSource(t *testing.T) {
	w, _ := newProjectUI(t)
	w.respond(api.ProjectRollback, cluster.Errorf(cluster.CodeRejected, "its secret values are gone"))
	w.expect(w.get(shopPage+"/rollback?revision=1"), http.StatusOK, "values are gone", "/edit?upload=u1")
	w.expect(w.get(shopPage+"/rollback?revision=2"), http.StatusUnprocessableEntity, "values are gone", "!/edit")
}

func TestOtherPagesLinkToProjects(t *testing.T) {
	w, p := newProjectUI(t)
	maps.Copy(w.responses, map[string]any{
		"GET " + api.ProjectsList.Path:   []api.ProjectSummary{p.ProjectSummary, {Name: "wiki"}},
		"PUT " + api.SearchFuzzy.Path:    api.FuzzySearchResponse{},
		"GET " + api.JobsConditions.Path: []api.JobCondition{{ID: "web", Namespace: "prod", Project: "shop"}},
		"GET " + api.NodesList.Path:      []api.NodeListStub{},
		"GET " + api.ProblemsList.Path:   api.ProblemList{Problems: []api.Problem{{Namespace: "prod", Project: "shop"}}},
		"GET /v1/job/web":                cluster.Job{ID: "web", Namespace: "prod", Meta: map[string]string{cluster.MetaComposeProject: "kube.shop"}},
		"GET /v1/job/web/why":            cluster.Diagnosis{},
	})
	for _, path := range []string{"/ui/", "/ui/jobs", "/ui/jobs/web@prod", "/ui/search?q=SHO", "/ui/projects?find=sho"} {
		w.expect(w.get(path), http.StatusOK, `href="`+shopPage+`"`, "!wiki")
	}
}

func TestProjectSettingsKeepWhatTheFormLacks(t *testing.T) {
	w, p := newProjectUI(t)
	p.Settings.Images.Versions, p.Settings.Allow = map[string]string{"db": "< 17"}, []api.ProjectOptIn{api.OptInDevices}
	w.respond(api.ProjectWrite, api.ProjectWriteResponse{})
	w.expect(w.get(shopPage+"/settings"), http.StatusOK, "makes you the project’s owner", "loses devices", `name="index" value="7"`, `!name="allow"`)
	w.expect(w.submit(shopPage+"/settings", "index=7&url=https://h/r&prune=true&allow=privileged"), http.StatusSeeOther, shopPage)
	w.expectSent(api.ProjectWrite, "shop", `namespace=prod {"Settings":{"Git":{"URL":"https://h/r"},"Prune":true,"Images":{"Versions":{"db":"\u003c 17"}}},"CheckIndex":7}`)
	w.expect(w.submit(shopPage+"/settings", "index=0&url=https://h/r"), http.StatusConflict, "were changed", `name="index" value="0"`)
	w.allow(api.WriteOperator)
	w.expect(w.get(shopPage+"/settings"), http.StatusOK, `value="devices" checked`, "!loses")
}

func TestAddedProjectShowsItsWebhookSecretOnce(t *testing.T) {
	w, _ := newProjectUI(t)
	w.allow(api.WriteOperator)
	const form = "name=shop&namespace=prod&username=u&token=HUSH&webhook=true&allow=devices&images=apply&age=1h&url="
	w.respond(api.ProjectWrite, cluster.Errorf(cluster.CodeInvalid, "no"))
	w.expect(w.submit("/ui/projects/add", form+"https://u:HUSH@h/r"), http.StatusBadRequest, `value="devices" checked`, "!HUSH")
	w.expect(w.submit("/ui/projects/add", form+"ssh://git@h:22/r"), http.StatusBadRequest, `value="ssh://git@h:22/r"`)
	w.respond(api.ProjectWrite, api.ProjectWriteResponse{WebhookSecret: "signing"})
	w.expect(w.submit("/ui/projects/add", form+"https://h/r"), http.StatusOK, `value="signing"`, "data-once", "Webhook URL", "!HUSH")
	w.expectSent(api.ProjectWrite, "shop", `namespace=prod {"Settings":{"Git":{"URL":"https://h/r"},"Allow":["devices"],"Images":{"Mode":"apply","MinAge":3600000000000}},`+
		`"Credentials":{"Username":"u","Password":"HUSH"},"Create":true,"RotateWebhookSecret":true}`)
}

func TestPlanUploadsTheSourceWithUnixNewlines(t *testing.T) {
	for source, want := range map[string]string{
		"\r\nservices:\r\n  a: {}\r\n":   `"Format":"compose","Files":{"compose.yaml":"\nservices:\n  a: {}\n"}`,
		"apiVersion: v1\r\nkind: Pod":    `"Format":"kubernetes","Files":{"manifests.yaml":"apiVersion: v1\nkind: Pod"}`,
		"servces: the parser reports it": `"Format":"compose","Files":{"compose.yaml":"servces: the parser reports it"}`,
	} {
		w, _ := newProjectUI(t)
		form := url.Values{"name": {"shop"}, "namespace": {"prod"}, "file": {""}, "source": {source}, "env": {"# note\r\nexport A=\"b c\"\r\n"}, "prune": {"true"}}
		w.expect(w.post("/ui/projects/deploy", form, sameOriginHeaders...), http.StatusSeeOther, shopPage+"/runs/new")
		w.expectSent(api.ProjectRunCreate, "shop", `namespace=prod {"Kind":"diff","Upload":{`+want+`,"Env":{"A":"b c"}},"Prune":true}`)
	}
}

func TestEditorKeepsRejectedInput(t *testing.T) {
	w, _ := newProjectUI(t)
	w.expect(w.submit("/ui/projects/deploy", "name=shop&namespace=prod&file=&source=%0D%0Aservices:&env=A%3D1%0D%0Aoops"), http.StatusBadRequest,
		"Environment values: Line 2 is invalid", ">\n\nservices:</textarea>", "oops</textarea>", `value="shop"`)
}

func TestRunAJobLeadsComposeFilesToTheEditor(t *testing.T) {
	w, _ := newProjectUI(t)
	for _, source := range []string{"services:\n  a: {}", "apiVersion: v1\nkind: Pod"} {
		w.expect(w.submit("/ui/jobs/run", "do=plan&source="+url.QueryEscape(source)), http.StatusOK, `action="/ui/projects/deploy"`, source+"</textarea>")
	}
}

func TestErrorsPointAtTheirLine(t *testing.T) {
	w, p := newProjectUI(t)
	p.Source, p.Settings.Git = api.SourceUpload, nil
	w.respond(api.ProjectRunRead, api.ProjectRun{ID: "r1", Kind: api.RunDiff, UploadID: "u1", Prune: true, ProjectRunResult: api.ProjectRunResult{State: api.RunRejected},
		Detail: &api.ProjectRunDetail{Problems: []api.SourceProblem{{File: "b.yaml", Line: 4, Text: "bad port", Fatal: true}, {File: "a.yaml", Line: 99}, {File: "c.yaml", Line: 1}}}})
	w.respond(api.ProjectUploadRead, api.ProjectUpload{Files: map[string]string{"a.yaml": "x", "b.yaml": "one\ntwo\nthree\nfour\n"}, Env: map[string]string{"A": "b"}})
	w.expect(w.get(shopPage+"/runs/r1"), http.StatusOK, "Error in b.yaml, line 4", `"marked"><span class="dim">   4</span> <span>four<`, ">two<", "!>one<",
		shopPage+"/edit?run=r1#source1-L4", "#source0-L1", "!>Apply<", "!data-poll")
	w.expect(w.get(shopPage+"/edit?run=r1"), http.StatusOK, `href="#source1-L4"`, "four\n</textarea>", "A=b", `value="true" checked`)
	w.expectSent(api.ProjectUploadRead, "shop", "id=u1&namespace=prod")

	w.respond(api.ProjectUploadRead, cluster.Errorf(cluster.CodeForbidden, "Permission denied"))
	w.responses["GET /v1/acl/token/self"] = cluster.ACLToken{}
	w.expect(w.get(shopPage+"/runs/r1"), http.StatusOK, "Error in b.yaml, line 4", "!four")
	w.expect(w.get(shopPage+"/edit", "Cookie", "cluster-token=secret"), http.StatusForbidden, "permission to read the variable projects/shop")
}

func TestApplyRepeatsThePlanWithItsConfirmations(t *testing.T) {
	w, _ := newProjectUI(t)
	run := &api.ProjectRun{ID: "r1", Kind: api.RunDiff, UploadID: "u1", Prune: true, Allow: []api.ProjectOptIn{api.OptInDevices}, Options: api.ProjectRunOptions{Pull: true},
		ProjectRunResult: api.ProjectRunResult{State: api.RunRunning, Changes: true, Commit: &api.GitCommit{Hash: "abc"}, Confirmations: []api.ProjectConfirmation{{Kind: "k", Question: "Sure?"}}}}
	w.respond(api.ProjectRunRead, run)
	w.expect(w.get(shopPage+"/runs/r1"), http.StatusOK, `data-poll="1"`, "Cancel run", "!>Apply<")
	w.expect(w.submit(shopPage+"/runs/r1", "confirm=0"), http.StatusConflict)
	run.State = api.RunSucceeded
	w.expect(w.get(shopPage+"/runs/r1"), http.StatusOK, ">Apply<", "Sure?", "devices", "!shop.example.org")
	w.expect(w.submit(shopPage+"/runs/r1", ""), http.StatusBadRequest, "Sure?")
	w.expect(w.submit(shopPage+"/runs/r1", "confirm=0"), http.StatusSeeOther, "/runs/new")
	want, _ := json.Marshal(api.ProjectRunRequest{Kind: api.RunSync, UploadID: "u1", Prune: true, Allow: run.Allow,
		ProjectRunOptions: api.ProjectRunOptions{Pull: true, Confirmed: run.Confirmations, ConfirmedCommit: "abc"}})
	w.expectSent(api.ProjectRunCreate, "shop", "namespace=prod "+string(want))
	run.Kind = api.RunSync
	w.expect(w.get(shopPage+"/runs/r1"), http.StatusOK, `href="https://shop.example.org"`, "!>Apply<")
}

func FuzzEnvSurvivesTheEditor(f *testing.F) {
	for _, seed := range []string{"", "a b", " a", `"a"`, `'a'`, `"`, "a\r\nb", `a\n#`, "\xff"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		_, _ = parseEnv(value) // must not panic
		want := map[string]string{"A": value, "B": "c"}
		if got, err := parseEnv(formatEnv(want)); err != nil || !maps.Equal(got, want) {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	})
}
