package web

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project/syncjob"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/state"
)

var (
	shopKey      = projects.Key{Namespace: "default", Name: "shop"}
	hostOperator = HostIdentity{Standing: Operator, Name: "root"}
)

const shopGit = `"Git": {"URL": "https://git.example.org/shop.git"}`

// newProjectAPI has a node, and the tokens dev, deployer and reader. Only dev may read variables.
func newProjectAPI(t *testing.T) *testAPI {
	w := newTestAPI(t)
	w.populate("other")
	swap, err := server.NextSigningKey(w.Snapshot(), w.authority(), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	w.apply(&state.SwapMeta{At: 7, Swaps: []state.MetaSwap{swap}})
	w.apply(&state.UpsertNamespace{Namespace: &cluster.Namespace{Name: "prod"}})
	return w.requireAuth(map[string]string{
		"dev":      "namespace \"*\" {\npolicy = \"write\"\nvariables {\npath \"*\" { capabilities = [\"read\", \"write\", \"list\"] }\n}\n}",
		"deployer": `namespace "default" { capabilities = ["submit-job", "read-job", "list-jobs"] }`,
		"reader":   `namespace "default" { policy = "read" }`,
	})
}

// expect sends a request with a token, or as root for "", and returns the body.
func (a *testAPI) expect(token, request, body string, status int, text string) string {
	a.t.Helper()
	who := remoteCaller
	if token == "" {
		who = hostOperator
	}
	method, path, _ := strings.Cut(request, " ")
	got := a.doAs(who, token, method, path, body)
	if got.Code != status || !strings.Contains(got.Body.String(), text) {
		a.t.Errorf("%s as %.10q: %d %s, want %d %q", request, token, got.Code, got.Body, status, text)
	}
	return got.Body.String()
}

// startRun does what the leader and a node do with the newest run, and returns its task's token.
func (a *testAPI) startRun() (token string, alloc cluster.ID) {
	a.t.Helper()
	e := projects.NewEdit(a.Snapshot(), shopKey, time.Now())
	e.Runs[0].State = api.RunRunning
	a.apply(&state.SwapMeta{Swaps: e.Swaps()})
	job, err := syncjob.Spec{Project: "shop", RunID: e.Runs[0].ID, Namespace: "default", NodePool: "default"}.Job()
	if err != nil {
		a.t.Fatal(err)
	}
	eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerJobRegister, time.Now())
	a.apply(&state.RegisterJob{Job: job, Eval: new(eval)})
	eval = *a.Snapshot().Eval(eval.ID)
	eval.Status = cluster.EvalComplete
	a.apply(&state.CommitPlan{At: 5, Seed: eval.ID, Plan: cluster.Plan{Eval: eval, Namespace: "default", JobID: job.ID, SnapshotIndex: a.Snapshot().Index(),
		CreateIndex: a.Snapshot().Job("default", job.ID).CreateIndex, Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: syncjob.TaskName}}}})
	placed := slices.Collect(a.Snapshot().AllocsByEval(eval.ID))[0]
	claims, _ := server.ClaimsOf(placed, syncjob.TaskName, nil, "", time.Now())
	if token, err = new(server.TaskSigner).Sign(a.Snapshot(), a.OpenSecret, claims); err != nil {
		a.t.Fatal(err)
	}
	return token, placed.ID
}

func shopJob(id, namespace, config string) string {
	return fmt.Sprintf(`{"Job": {"ID": %q, "Namespace": %q, "Meta": {"compose_project": "shop"}, "TaskGroups": [{"Name": "app",
		"Tasks": [{"Name": "main", "Driver": "docker", "Config": {"image": "web" %s}}]}]}}`, id, namespace, config)
}

func TestRunIsLimitedToItsProjectEvenWithAnAdministratorAsOwner(t *testing.T) {
	w := newProjectAPI(t)
	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`, "Allow": ["capabilities"]}}`, 200, "")
	w.expect("", "PUT /v1/var/nomad/jobs/other", `{"Items": {"a": "b"}}`, 200, "")
	w.expect("deployer", "PUT /v1/project/shop/run", `{"Kind": "sync"}`, 200, `"By":"token \"of-deployer\""`)
	token, _ := w.startRun()

	w.expect(token, "PUT /v1/jobs", shopJob("shop-web", "default", `, "cap_add": ["net_admin"]`), 200, "")
	w.expect(token, "PUT /v1/var/nomad/jobs/shop-web", `{"Items": {"a": "b"}}`, 200, "")
	for _, route := range []string{"PUT /v1/jobs", "PUT /v1/job/shop-web", "PUT /v1/job/shop-web/plan"} {
		privileged := shopJob("shop-web", "default", `, "privileged": true, "network_mode": "host"`)
		if strings.HasSuffix(route, "/plan") { // it lists all that must change
			for _, want := range []string{`"Refused":2`, "needs the opt-in privileged", "needs the opt-in host_namespaces"} {
				w.expect(token, route, privileged, 200, want)
			}
		} else {
			w.expect(token, route, privileged, 403, "`cluster project update shop -allow host_namespaces,privileged`")
		}
		w.expect(token, route, shopJob("shop-web", "prod", ""), 403, "")
	}
	w.expect(token, "PUT /v1/jobs", shopJob("shop-web", "default", `, "privileged": true`), 403, "-allow privileged") // a plan grants nothing
	w.expect(token, "PUT /v1/job/other/plan", shopJob("other", "default", `, "privileged": true`), 403, `does not own job "other"`)
	w.expect(token, "PUT /v1/jobs", shopJob("other", "default", ""), 403, `does not own job "other"`)
	w.expect(token, "DELETE /v1/job/other", "", 403, `does not own job "other"`)
	w.expect(token, "GET /v1/var/nomad/jobs/other", "", 403, "other_projects")
	w.expect(token, "PUT /v1/var/nomad/jobs/shop-web", `{"Namespace": "prod", "Items": {"a": "b"}}`, 403, "limited to namespace")
	w.expect(token, "GET /v1/jobs?namespace=*", "", 403, "limited to namespace")
	w.expect(token, "PUT /v1/project/blog/report", `{"State": "running"}`, 403, "another project")
	w.expect(token, "PUT /v1/image-build/docker.io%2Flibrary%2Fweb:1", `{"NetworkMode": "host"}`, 403, "host_namespaces")
	w.expect(token, "PUT /v1/volume/host/register", `{"Volume": {"Name": "etc", "HostPath": "/etc", "NodeID": "`+nodeID.String()+`"}}`, 403, "host_paths")
	endpoints := w.handler.(*apiHandler).endpoints()
	for _, route := range api.Routes() {
		if endpoints[route].run == 0 && route.Later == "" && !ignoresToken(route) {
			method := strings.Replace(route.Method, api.Any, "GET", 1)
			if got := w.doAs(remoteCaller, token, method, route.URL("shop", "other"), "{}"); got.Code != http.StatusForbidden {
				t.Errorf("a run may call %s %s: %d %.100s", method, route.Path, got.Code, got.Body)
			}
		}
	}

	w.expect(token, "PUT /v1/project/shop/report", `{"State": "succeeded", "Detail": {"Error": "a line of the source"}}`, 204, "")
	w.expect(token, "GET /v1/jobs", "", 403, "has ended")
	run := "GET /v1/project/shop/run?id=" + projects.Read(w.Snapshot(), shopKey).Runs[0].ID
	w.expect("dev", run, "", 200, "a line of the source")
	if body := w.expect("deployer", run, "", 200, "succeeded"); strings.Contains(body, "a line") {
		t.Errorf("a token without read-logs got %s", body)
	}
}

func TestRunHasOnlyTheCurrentPermissionsOfItsOwner(t *testing.T) {
	w := newProjectAPI(t)
	w.expect("dev", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}}`, 200, "")
	w.expect("", "PUT /v1/project/shop/run", `{"Kind": "sync"}`, 200, "")
	token, _ := w.startRun()
	w.expect(token, "DELETE /v1/var/compose/shop", "", 403, `project "shop" of token "of-dev" lacks the capability "variables:destroy"`)
	w.expect(token, "PUT /v1/jobs", shopJob("shop-web", "default", ""), 200, "")
	w.apply(&state.SwapMeta{Swaps: acl.DropToken(w.Snapshot(), "of-dev")})
	w.expect(token, "PUT /v1/jobs", shopJob("shop-web", "default", ""), 403, "has expired or was deleted")
}

func TestDiffRunWritesNothing(t *testing.T) {
	w := newProjectAPI(t)
	w.expect("", "PUT /v1/project/shop/run", `{"Kind": "diff", "Upload": {"Files": {"compose.yaml": "x"}}}`, 200, "")
	token, _ := w.startRun()
	w.expect(token, "PUT /v1/job/shop-web/plan", shopJob("shop-web", "default", ""), 200, "")
	w.expect(token, "PUT /v1/jobs", shopJob("shop-web", "default", ""), 403, "may not call")
	w.expect(token, "PUT /v1/var/compose/shop", `{"Items": {"a": "b"}}`, 403, "may not call")
}

func TestOnlyServersWriteTheJobOfARun(t *testing.T) {
	w := newProjectAPI(t)
	w.expect("", "PUT /v1/jobs", strings.Replace(shopJob("shop-web", "default", ""), "docker", syncjob.Driver, 1), 400, "is reserved for the runs of projects")
	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}, "Credentials": {"Username": "ci", "Password": "hunter2"}}`, 200, "")
	w.expect("", "PUT /v1/project/shop/run", `{"Kind": "sync"}`, 200, "")
	_, alloc := w.startRun()
	w.expect("", "PUT /v1/project/shop/report", `{"State": "succeeded"}`, 400, "only the task of a run")
	for node, want := range map[cluster.ID]string{nodeID: "hunter2", otherID: ""} {
		var in api.ProjectRunInput
		_, err := w.asNode(node).Get(t.Context(), api.SelfProjectRun.URL(node.String()), api.Query{Params: map[string][]string{"alloc": {alloc.String()}}}, &in)
		if (err == nil) != (want != "") || err == nil && in.Git.Password != want {
			t.Errorf("node %s got %+v, %v", node.Short(), in.Git, err)
		}
	}
	if body := w.expect("", "GET /v1/project/shop", "", 200, "git.example.org"); strings.Contains(body, "hunter2") {
		t.Errorf("the project has its password: %s", body)
	}
}

func TestOptInsNeedAnOperator(t *testing.T) {
	w := newProjectAPI(t)
	allowed := `{"Settings": {` + shopGit + `, "Allow": ["raw_exec"]}}`
	w.expect("", "PUT /v1/project/shop", allowed, 200, "")
	w.expect("dev", "PUT /v1/project/shop", allowed, 403, "operator:write")
	w.expect("dev", "PUT /v1/project/blog/run", `{"Kind": "sync", "Allow": ["raw_exec"], "Upload": {"Files": {"a": "x"}}}`, 403, "operator:write")
	w.expect("dev", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}, "OwnerToken": "of-deployer"}`, 403, "")
	w.expect("", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}, "OwnerToken": "of-reader"}`, 400, "may not submit jobs")
	w.expect("dev", "PUT /v1/project/shop", `{"Settings": {`+shopGit+`}}`, 200, "")
	if p := projects.Read(w.Snapshot(), shopKey); p.Owner.Token != "of-dev" || len(p.Settings.Allow) > 0 {
		t.Errorf("after another user's change: %+v, %+v", p.Owner, p.Settings)
	}

	w.expect("", "PUT /v1/project/blog/run", `{"Kind": "sync", "Allow": ["raw_exec"], "Upload": {"Files": {"a": "x"}}}`, 200, "raw_exec")
	if body := w.expect("dev", "PUT /v1/project/blog/run", `{"Kind": "sync", "Upload": {"Files": {"a": "y"}}}`, 200, ""); strings.Contains(body, "raw_exec") {
		t.Errorf("another user's upload has the opt-in: %s", body)
	}
}

func TestStoredSourceNeedsTheProjectsSecrets(t *testing.T) {
	w := newProjectAPI(t)
	w.expect("", "PUT /v1/project/shop/run", `{"Kind": "sync", "Upload": {"Files": {"compose.yaml": "hunter2"}}}`, 200, "")
	id := projects.Read(w.Snapshot(), shopKey).UploadID
	for key, value := range w.Snapshot().Metas("") {
		if strings.Contains(string(value), "hunter2") {
			t.Errorf("%s has the source unencrypted", key)
		}
	}
	w.expect("dev", "GET /v1/project/shop/upload", "", 200, "hunter2")
	w.expect("deployer", "GET /v1/project/shop/upload", "", 403, "variables:read")
	w.expect("deployer", "PUT /v1/project/shop/run", `{"Kind": "diff", "UploadID": "`+id+`"}`, 403, "variables:read")

	w.expect("deployer", "PUT /v1/project/shop/run", `{"Kind": "diff", "Upload": {"Files": {"compose.yaml": "my own"}}}`, 200, "")
	w.expect("deployer", "GET /v1/project/shop/upload?id="+projects.Read(w.Snapshot(), shopKey).Runs[0].ID, "", 200, "my own")
	w.expect("dev", "PUT /v1/project/shop/run", `{"Kind": "diff", "Upload": {"Files": {"../a": "x"}}}`, 400, "invalid file name")
	w.expect("dev", "PUT /v1/project/shop/run", `{"Kind": "diff", "Upload": {"Files": {"a": "`+strings.Repeat("x", api.MaxUploadBytes)+`"}}}`, 413, "limit")
}

// Until a cluster has had a token, other tasks may read all variables of their namespace.
func TestTasksFromGitReadOnlyTheirOwnVariables(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	registered := w.expect("", "PUT /v1/jobs", shopJob("shop-web", "default", ""), 200, "")
	alloc := &cluster.Allocation{Job: w.Snapshot().Job("default", "shop-web"), TaskGroup: "app"}
	for _, c := range []struct {
		settings string
		want     bool
	}{{``, true}, {shopGit, false}, {shopGit + `, "Allow": ["other_projects"]`, true}} {
		w.expect("", "PUT /v1/project/shop", `{"Settings": {`+c.settings+`}}`, 200, "")
		a, err := acl.TaskAuthorizer(w.Snapshot(), alloc, "main")
		if err != nil || a.Variable(acl.ReadVariable, "default", "nomad/jobs/db") != c.want || !a.Variable(acl.ReadVariable, "default", "nomad/jobs/shop-web") {
			t.Errorf("with the settings {%s}, want access to another job's variable = %v (%v, %s)", c.settings, c.want, err, registered)
		}
	}
}

func TestWebhookNeedsNoTokenAndWritesNothing(t *testing.T) {
	w := newProjectAPI(t)
	response, err := w.asRoot().WriteProject(t.Context(), "shop", api.ProjectWriteRequest{RotateWebhookSecret: true,
		Settings: api.ProjectSettings{Git: &api.GitSource{URL: "https://git.example.org/shop.git"}}}, api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	index, bodies := w.Snapshot().Index(), map[string]bool{}
	for _, c := range []struct {
		path, secret string
		status       int
	}{{"shop/webhook", response.WebhookSecret, 204}, {"shop/webhook", "wrong", 400}, {"none/webhook", "wrong", 400}, {"shop/webhook?namespace=none", "wrong", 400}} {
		mac := hmac.New(sha256.New, []byte(c.secret))
		mac.Write([]byte("payload"))
		r := httptest.NewRequestWithContext(WithHostIdentity(t.Context(), func() HostIdentity { return remoteCaller }), "POST", "/v1/project/"+c.path, strings.NewReader("payload"))
		r.Header.Set("X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)))
		got := httptest.NewRecorder()
		if w.handler.ServeHTTP(got, r); got.Code != c.status {
			t.Errorf("%s: %d %s, want %d", c.path, got.Code, got.Body, c.status)
		}
		bodies[got.Body.String()] = true
	}
	if len(bodies) != 2 || w.Snapshot().Index() != index {
		t.Errorf("responses = %v, with %d writes; want one error for all, and no write", bodies, w.Snapshot().Index()-index)
	}
}

func (a *testAPI) asRoot() *api.Client {
	client, err := api.New(api.Config{Address: "http://localhost", HTTP: &http.Client{Transport: callerTransport{a.handler, Caller{Visitor: hostOperator}}}})
	if err != nil {
		a.t.Fatal(err)
	}
	return client
}

func (a *testAPI) ProjectChecks() *projects.Checks { return new(projects.Checks) }

func TestProjectFromTheCLIIsStoppedAndRolledBackAsTheCaller(t *testing.T) {
	w := newProjectAPI(t)
	for _, config := range []string{`, "hostname": "one"`, `, "hostname": "two"`} {
		w.expect("dev", "PUT /v1/jobs", shopJob("shop-web", "default", config), 200, "")
		w.expect("dev", "PUT /v1/project/shop/revisions", `{"Location": "/home/ada/shop"}`, 204, "")
	}
	w.expect("reader", "GET /v1/projects", "", 200, `"Name":"shop","Namespace":"default","Source":"cli","Location":"/home/ada/shop"`)
	w.expect("deployer", "PUT /v1/project/shop/rollback", "", 403, "variables:read")
	w.expect("dev", "PUT /v1/project/shop/rollback", `{"DryRun": true}`, 200, `"Jobs":["shop-web"],"Revision":1`)
	w.expect("dev", "GET /v1/job/shop-web", "", 200, `"two"`)
	w.expect("dev", "PUT /v1/project/shop/rollback", "", 200, `"Revision":1`)
	w.expect("dev", "GET /v1/job/shop-web", "", 200, `"one"`)
	w.expect("reader", "GET /v1/project/shop/revisions", "", 200, `"RollbackTo":1`)
	w.expect("dev", "PUT /v1/project/shop/stop", "", 200, `"Jobs":["shop-web"]`)
	w.expect("reader", "GET /v1/project/shop", "", 200, `"Health":"stopped"`)
	w.expect("", "GET /v1/access/log", "", 200, `"Who":"token \"of-dev\"","Accessor":"of-dev"`)
	w.expect("dev", "PUT /v1/project/shop/down", "", 200, `"Jobs":["shop-web"]`)
	w.expect("reader", "GET /v1/project/shop", "", 404, "not found")
}

func TestNamespaceWithAProjectIsNotDeleted(t *testing.T) {
	w := newProjectAPI(t)
	w.expect("", "PUT /v1/project/shop?namespace=prod", `{"Settings": {`+shopGit+`}}`, 200, "")
	w.expect("reader", "GET /v1/projects?namespace=*", "", 200, "[]")
	w.expect("", "DELETE /v1/namespace/prod", "", 400, "`cluster project remove -namespace=prod shop`")
	w.expect("", "DELETE /v1/project/shop?namespace=prod", "", 204, "")
	w.expect("", "DELETE /v1/namespace/prod", "", 200, "")
	if w.Snapshot().Meta(metakey.ProjectConfinedPrefix+"prod/shop") != nil {
		t.Error("the project has left a key")
	}
}
