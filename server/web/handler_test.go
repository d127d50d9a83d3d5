package web

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/state"
)

func TestEveryRouteHasHandler(t *testing.T) {
	ok := struct {
		*testAPI
		membership // its routes are not called here
	}{testAPI: newTestAPI(t)}
	endpoints := newAPIHandler(Config{Core: ok, Logger: slog.New(slog.DiscardHandler)}).endpoints()
	for _, route := range api.Routes() {
		e := endpoints[route]
		set := 0
		for _, available := range []bool{e.read != nil, e.write != nil, e.local != nil, e.node != nil, e.raw != nil} {
			if available {
				set++
			}
		}
		want := 1
		if route.Later != "" {
			want = 0
		}
		if set != want {
			t.Errorf("%s %s has %d functions, want %d", route.Method, route.Path, set, want)
		}
		kinds := map[api.Kind]bool{api.Read: e.read != nil, api.Write: e.write != nil, api.OnNode: e.node != nil, api.Local: e.local != nil || e.raw != nil}
		if want == 1 && !kinds[route.Kind] {
			t.Errorf("%s %s: the handler's kind differs from the route's", route.Method, route.Path)
		}
	}
	if len(endpoints) > len(api.Routes()) {
		t.Error("some handlers have no route in the table")
	}
}

func TestErrorsMatchNomadStatusAndText(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	unknown := "/" + otherID.String()
	for _, c := range []struct {
		method, path, body string
		status             int
		text               string
	}{
		{"GET", "/v1/nothing", "", 404, ""},
		{"GET", "/v1/job/", "", 404, ""},
		{"DELETE", "/v1/jobs", "", 405, "Invalid method"},
		{"PUT", "/v1/allocations", "", 405, "Invalid method"},
		{"GET", "/v1/job/nope", "", 404, "job not found"},
		{"GET", "/v1/job/nope/summary", "", 404, "job not found"},
		{"GET", "/v1/job/nope/versions", "", 404, "job not found"},
		{"GET", "/v1/job/nope/services", "", 404, "job not found"},
		{"GET", "/v1/job/web/submission?version=7", "", 404, "job source not found"},
		{"GET", "/v1/job/web/submission", "", 400, `read submission: expected a number in ?version=, got ""`},
		{"PUT", "/v1/job/nope/evaluate", "", 404, "job not found"},
		{"GET", "/v1/allocation" + unknown, "", 404, "alloc not found"},
		{"GET", "/v1/allocation/short", "", 404, "alloc not found"},
		{"PUT", "/v1/allocation" + unknown + "/stop", "", 404, "alloc not found"},
		{"GET", "/v1/client/fs/ls" + unknown, "", 404, `Unknown allocation "` + otherID.String() + `"`},
		{"GET", "/v1/client/stats?node_id=" + unknown[1:], "", 404, `Unknown node "` + otherID.String() + `"`},
		{"GET", "/v1/evaluation" + unknown, "", 404, "eval not found"},
		{"GET", "/v1/deployment" + unknown, "", 404, "deployment not found"},
		{"GET", "/v1/node" + unknown, "", 404, "node not found"},
		{"GET", "/v1/namespace/nope", "", 404, "Namespace not found"},
		{"DELETE", "/v1/namespace/nope", "", 404, "Namespace not found"},
		{"DELETE", "/v1/namespace/default", "", 400, `delete namespace "default": the default namespace cannot be deleted`},
		{"PUT", "/v1/namespace/a", `{"Quota": "small"}`, 400, `write namespace "a": quota "small" does not exist: create it first; ` + "`cluster quota list` shows the quotas"},
		{"PUT", "/v1/namespace/a", `{"VaultConfiguration": {"Allowed": ["x"]}}`, 400, `write namespace "a": VaultConfiguration.Allowed would not be enforced: remove it; Vault is not supported`},
		{"PUT", "/v1/namespace", `{"Name": "a", "NodePoolConfiguration": {"Allowed": ["gpu"], "Denied": ["eu"]}}`, 400, `namespace "a": allowed and denied node pools are mutually exclusive: set only one list`},
		{"PUT", "/v1/quota/a", `{"Limits": [{"Region": "global", "RegionLimit": {"CPU": 5, "Cores": 2, "Devices": []}}]}`, 400,
			`write quota "a": RegionLimit.Cores would not be enforced: remove it; only CPU, MemoryMB, DiskMB, Instances and Storage.HostVolumesMB are supported`},
		{"GET", "/v1/quota/nope", "", 404, "Quota not found"},
		{"DELETE", "/v1/quota/nope", "", 404, "Quota not found"},
		{"PUT", "/v1/namespace/bad_name", `{}`, 400, `write namespace: invalid name "bad_name". It must be 1 to 128 letters, digits and dashes`},
		{"PUT", "/v1/jobs", "", 400, "Request body is empty"},
		{"PUT", "/v1/jobs", "{", 400, "read job: unexpected end of JSON input"},
		{"PUT", "/v1/jobs", "{}", 400, "Job must be specified"},
		{"PUT", "/v1/jobs", `{"Job": null}`, 400, "Job must be specified"},
		{"PUT", "/v1/job/other", `{"Job": ` + jobText("web") + `}`, 400, `Job ID does not match: the path has "other", the job "web"`},
		{"PUT", "/v1/jobs", `{"Job": ` + jobText("web") + `, "EvalPriority": 101}`, 400, "read evaluation priority: expected 1 to 100, got 101"},
		{"DELETE", "/v1/job/web?eval_priority=x", "", 400, `read eval_priority "x": expected a number`},
		{"DELETE", "/v1/job/web?eval_priority=-1", "", 400, "read evaluation priority: expected 1 to 100, got -1"},
		{"DELETE", "/v1/job/web?purge=x", "", 400, `Failed to parse value of "purge" ("x") as a bool: expected true or false`},
		{"PUT", "/v1/jobs?namespace=nope", `{"Job": ` + jobText("web") + `}`, 404, `job "web" is in nonexistent namespace "nope"`},
		{"PUT", "/v1/jobs", `{"Job": ` + jobText("web") + `, "EnforceIndex": true, "JobModifyIndex": 3}`, 400,
			"Enforcing job modify index 3: job exists with conflicting job modify index: " + formatIndex(w.Snapshot().Job("default", "web").JobModifyIndex)},
		{"PUT", "/v1/jobs", `{"Job": ` + jobText("web") + `, "EnforceIndex": true}`, 400, "Enforcing job modify index 0: job already exists"},
		{"GET", "/v1/job/web?namespace=*", "", 400, `read namespace: the wildcard "*" can only be used for lists; specify one namespace`},
		{"GET", "/v1/jobs?region=mars", "", 400, `No path to region "mars": the only region is "global"`},
		{"GET", "/v1/jobs?index=x", "", 400, "Invalid index"},
		{"GET", "/v1/jobs?wait=x", "", 400, "Invalid wait time"},
		{"GET", "/v1/jobs?stale=x", "", 400, "Expect `true` or `false` for \"stale\" query string parameter, got \"x\""},
		{"GET", "/v1/jobs?per_page=x", "", 400, `Invalid per_page: expected a number, got "x"`},
		{"GET", "/v1/jobs?filter=%3D%3D", "", 400, "failed to read filter expression: "},
		{"GET", "/v1/jobs?filter=Nope+%3D%3D+1", "", 400, "failed to read filter expression: "},
		{"GET", "/v1/allocations?next_token=x", "", 400, `read next_token "x": use the X-Nomad-NextToken of the previous page`},
		{"GET", "/v1/service/web?choose=x", "", 400, `read choose "x": expected NUMBER|KEY, such as 2|client-7`},
		{"GET", "/v1/jobs?" + strings.Repeat("x", maxURL), "", 414, "read request: its URL exceeds the limit of 16 KB"},
		{"PUT", "/v1/jobs/parse", `{}`, 400, "Job spec is empty"},
		{"PUT", "/v1/jobs/parse", `{"JobHCL": "job {"}`, 400, "Failed to parse job: "},
		{"GET", "/v1/client/allocation" + unknown + "/pause", "", 501, "pausing a task: not supported in this version; stop the job with DELETE /v1/job/JOB and start it again with PUT /v1/jobs"},
		{"GET", "/v1/operator/snapshot", "", 400, errNoServer.Error()},
		{"GET", "/v1/agent/health", "", 500, `{"server":{"ok":true,"message":"ok"},"client":{"ok":false,"message":"no supervisor"}}`},
		{"GET", "/v1/metrics?format=x", "", 400, `read format "x": expected prometheus, or omit it for JSON`},
		{"PUT", "/v1/internal/node" + unknown + "/report", "", 403, "Permission denied: only node " + otherID.String() + " itself may do this"},
		{"PUT", "/v1/node/" + nodeID.String() + "/eligibility", `{"Eligibility": "x"}`, 400, `read eligibility "x": expected "eligible" or "ineligible"`},
	} {
		got := w.do(c.method, c.path, c.body)
		exact := !strings.HasSuffix(c.text, ": ")
		if got.status != c.status || !strings.HasPrefix(got.body, c.text) || exact && got.body != c.text {
			t.Errorf("%s %.80s: %d %q, want %d %q", c.method, c.path, got.status, got.body, c.status, c.text)
		}
		if kind := got.header.Get("Content-Type"); kind != "text/plain; charset=utf-8" {
			t.Errorf("%s %.80s: error content type = %s, want text/plain", c.method, c.path, kind)
		}
	}
}

func TestOversizedJobsAreRejected(t *testing.T) {
	w := newTestAPI(t)
	big := `{"ID": "big", "Meta": {"x": "` + strings.Repeat("x", 1<<20) + `"}}`
	got := w.do("PUT", "/v1/jobs", `{"Job": `+big+`}`)
	if got.status != 413 || !strings.HasPrefix(got.body, "read job: 1.0 MB exceeds the limit of 1 MB") {
		t.Errorf("job over 1 MB: %d %q, want 413 with the limit", got.status, got.body)
	}
	got = w.do("PUT", "/v1/jobs", strings.Repeat("x", maxRegistration+1))
	if got.status != 413 || got.body != "read job: 4.0 MB exceeds the limit of 4 MB" {
		t.Errorf("body over 4 MB: %d %q, want 413 with the limit", got.status, got.body)
	}
	got = w.do("PUT", "/v1/namespace", strings.Repeat("x", 1<<20+1), func(r *http.Request) { r.ContentLength = -1 })
	if got.status != 413 || got.body != "read namespace: it exceeds the limit of 1 MB" {
		t.Errorf("body of unknown length: %d %q, want 413 with the limit", got.status, got.body)
	}
}

func TestInvalidJobErrorListsAllProblems(t *testing.T) {
	w := newTestAPI(t)
	got := w.do("PUT", "/v1/jobs", `{"Job": {"ID": "a b", "Priority": 1000}}`)
	if got.status != 400 || !strings.Contains(got.body, "Job ID contains a space") || !strings.Contains(got.body, "Job priority must be between [1, 100]") {
		t.Errorf("got %d %q, want 400 with both problems", got.status, got.body)
	}
	if got.header.Get(cluster.HeaderError) != string(cluster.CodeRejected) {
		t.Errorf("code is %q, want %q", got.header.Get(cluster.HeaderError), cluster.CodeRejected)
	}
}

func TestCrossOriginRequestsAreRejected(t *testing.T) {
	w := newTestAPI(t)
	host := strings.TrimPrefix(w.url, "http://")
	port := host[strings.LastIndex(host, ":"):]
	for _, c := range []struct {
		host, origin string
		status       int
	}{
		{host, "", 200},
		{"localhost" + port, "", 200},
		{"[::1]" + port, "", 200},
		{"127.0.0.1", "", 200},
		{host, "http://" + host, 200},
		{"evil.example" + port, "", 403},
		{"127.0.0.1.evil.example" + port, "", 403},
		{"", "", 403},
		{host, "http://evil.example", 403},
		{host, "null", 403},
		{host, "http://127.0.0.1:1", 403},
		{"localhost" + port, "http://" + host, 403},
	} {
		got := w.do("GET", "/v1/jobs", "", func(r *http.Request) {
			r.Host = c.host
			if c.host == "" {
				r.Host = " "
			}
			if c.origin != "" {
				r.Header.Set("Origin", c.origin)
			}
		})
		if got.status != c.status {
			t.Errorf("host %q, origin %q: %d %q, want %d", c.host, c.origin, got.status, got.body, c.status)
		}
	}
}

func TestGzipAndPrettyResponses(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web", "api", "db")
	plain := w.do("GET", "/v1/allocations", "")
	zipped := w.do("GET", "/v1/allocations", "", func(r *http.Request) { r.Header.Set("Accept-Encoding", "deflate, gzip;q=0.5") })
	if zipped.header.Get("Content-Encoding") != "gzip" {
		t.Fatal("the response is not compressed")
	}
	z, err := gzip.NewReader(strings.NewReader(zipped.body))
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(z)
	if err != nil || string(text) != plain.body {
		t.Errorf("the decompressed response differs: %v", err)
	}
	if refused := w.do("GET", "/v1/allocations", "", func(r *http.Request) { r.Header.Set("Accept-Encoding", "gzip;q=0") }); refused.body != plain.body {
		t.Error("the response is compressed despite gzip;q=0")
	}
	var indented bytes.Buffer
	if err := json.Indent(&indented, []byte(plain.body), "", "    "); err != nil {
		t.Fatal(err)
	}
	if pretty := w.do("GET", "/v1/allocations?pretty", ""); pretty.body != indented.String()+"\n" {
		t.Error("?pretty does not indent by four")
	}
	if pretty := w.do("GET", "/v1/allocations?pretty=0", ""); pretty.body != plain.body {
		t.Error("?pretty=0 indents")
	}
}

func TestReadsSetQueryMetaHeaders(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	got := w.do("GET", "/v1/job/web", "")
	if got.header.Get(api.HeaderIndex) != formatIndex(w.Snapshot().KeyIndex(state.JobKey("default", "web"))) ||
		got.header.Get(api.HeaderKnownLeader) != "true" || got.header.Get(api.HeaderLastContact) != "0" || got.header.Get("Content-Type") != "application/json" {
		t.Errorf("headers are %v, want the job's index, a known leader, last contact 0 and JSON", got.header)
	}
	if got := w.do("GET", "/v1/status/leader", ""); got.header.Get(api.HeaderIndex) != "" || got.body != `"127.0.0.1:4647"` {
		t.Errorf("leader is %s with headers %v, want 127.0.0.1:4647 and no index", got.body, got.header)
	}
	if got := newTestAPI(t).do("GET", "/v1/evaluations", ""); got.header.Get(api.HeaderIndex) != "1" || got.body != "[]" {
		t.Errorf("an empty list is %s with index %s, want [] with index 1", got.body, got.header.Get(api.HeaderIndex))
	}
}

func TestBlockingQueryWakesOnChange(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web", "other")
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	_, meta, err := w.client.Job(ctx, "web", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	type result struct {
		job  *cluster.Job
		meta api.Meta
		err  error
	}
	done := make(chan result, 1)
	go func() {
		job, meta, err := w.client.Job(ctx, "web", api.Query{Index: meta.Index, Wait: time.Minute})
		done <- result{job, meta, err}
	}()
	w.awaitBlockedReads(1)
	w.register("other") // a change to another job must not wake it
	if _, err := w.client.DeregisterJob(ctx, "web", false, api.Query{}); err != nil {
		t.Fatal(err)
	}
	got := <-done
	if got.err != nil || !got.job.Stop || got.meta.Index <= meta.Index {
		t.Errorf("woken with %+v at %d, %v; want a stopped job at a newer index", got.job, got.meta.Index, got.err)
	}
}

// awaitBlockedReads waits until n blocking queries are waiting.
func (a *testAPI) awaitBlockedReads(n float64) {
	a.t.Helper()
	deadline := time.Now().Add(30 * time.Second)
	for time.Now().Before(deadline) {
		metrics, err := a.client.Metrics(context.Background())
		if err != nil {
			a.t.Fatal(err)
		}
		for _, gauge := range metrics.Gauges {
			if gauge.Name == "cluster_http_blocked_reads" && gauge.Value == n {
				return
			}
		}
	}
	a.t.Fatalf("timed out waiting for %v blocked reads", n)
}

func TestBlockingQueryOnMissingObject(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	done := make(chan *cluster.Job, 1)
	go func() {
		job, _, _ := w.client.Job(ctx, "late", api.Query{Index: 1, Wait: time.Minute})
		done <- job
	}()
	w.awaitBlockedReads(1)
	w.register("late")
	if job := <-done; job == nil || job.ID != "late" {
		t.Errorf("woken with %v, want the job \"late\"", job)
	}
}

func TestBlockingQueryTimesOut(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	_, meta, err := w.client.Jobs(context.Background(), api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	jobs, after, err := w.client.Jobs(context.Background(), api.Query{Index: meta.Index, Wait: time.Millisecond})
	if err != nil || len(jobs) != 1 || after.Index != meta.Index {
		t.Errorf("got %d jobs at %d, %v; want 1 job at %d", len(jobs), after.Index, err, meta.Index)
	}
	if jobs, _, err = w.client.Jobs(context.Background(), api.Query{Index: meta.Index - 1, Wait: time.Minute}); err != nil || len(jobs) != 1 {
		t.Errorf("an old index blocked: %v", err)
	}
}

func TestBlockingQueryEndsOnShutdown(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	ctx, stop := context.WithCancel(context.Background())
	server := httptest.NewUnstartedServer(nil)
	server.Config = HTTPServer(ctx, w.handler, slog.New(slog.DiscardHandler))
	server.Start()
	client, err := api.New(api.Config{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		_, _, err := client.Jobs(context.Background(), api.Query{Index: 1 << 60})
		done <- err
	}()
	w.awaitBlockedReads(1)
	stop()
	if err := <-done; cluster.CodeOf(err) != cluster.CodeUnavailable {
		t.Errorf("error = %v, want CodeUnavailable", err)
	}
	server.Close()
}

func TestListPagination(t *testing.T) {
	w := newTestAPI(t)
	w.populate("a", "b", "c", "d", "e")
	for _, path := range []string{"/v1/jobs", "/v1/allocations", "/v1/evaluations", "/v1/deployments", "/v1/allocations?reverse=true", "/v1/service/web"} {
		var full, paged []map[string]any
		if _, err := w.client.Get(context.Background(), path, api.Query{}, &full); err != nil {
			t.Fatal(err)
		}
		next, pages := "", 0
		for pages == 0 || next != "" {
			var page []map[string]any
			separator := "?"
			if strings.Contains(path, "?") {
				separator = "&"
			}
			query := separator + "per_page=2"
			if next != "" {
				query += "&next_token=" + next
			}
			got := w.do("GET", path+query, "")
			if err := json.Unmarshal([]byte(got.body), &page); err != nil {
				t.Fatal(err)
			}
			paged, next, pages = append(paged, page...), got.header.Get(api.HeaderNextToken), pages+1
		}
		if pages != 3 || len(paged) != 5 {
			t.Errorf("%s: %d pages with %d objects, want 3 with 5", path, pages, len(paged))
			continue
		}
		for i := range full {
			if paged[i]["ID"] != full[i]["ID"] {
				t.Errorf("%s: object %d is %v when paged and %v in the full list", path, i, paged[i]["ID"], full[i]["ID"])
			}
		}
	}
}

func TestFiltersUseStoredObject(t *testing.T) {
	w := newTestAPI(t)
	allocs := w.populate("a", "b", "c")
	for _, c := range []struct {
		path, filter string
		want         int
	}{
		{"/v1/jobs", `Status == "running"`, 3},
		{"/v1/jobs", `ID == "b" or Meta.team == "team-c"`, 2},
		{"/v1/jobs", `Meta["team"] matches "team-[ab]"`, 2},
		{"/v1/jobs", `Datacenters contains "*" and Priority == 50`, 3},
		{"/v1/allocations", `ClientStatus == "running" and JobID != "a"`, 2},
		{"/v1/allocations", `Job.Meta["team"] == "team-a"`, 1},
		{"/v1/allocations", `NodeID == "` + nodeID.String() + `"`, 3},
		{"/v1/allocations", `ID == "` + allocs[1].ID.String() + `"`, 1},
		{"/v1/allocations", `Name contains "a.app"`, 1},
		{"/v1/allocations", `JobVersion == 0`, 3},
		{"/v1/allocations", `TaskStates.main.State == "running"`, 3},
		{"/v1/evaluations", `TriggeredBy == "job-register" and Status == "complete"`, 3},
		{"/v1/deployments", `"a" in JobID`, 1},
		{"/v1/nodes", `Attributes["os.name"] == "linux"`, 1},
		{"/v1/nodes", `Status != "ready"`, 0},
		{"/v1/service/web", `Tags contains "blue" and JobID == "b"`, 1},
	} {
		var found []map[string]any
		if _, err := w.client.Get(context.Background(), c.path, api.Query{Filter: c.filter}, &found); err != nil || len(found) != c.want {
			t.Errorf("%s with %s: %d found, want %d, %v", c.path, c.filter, len(found), c.want, err)
		}
	}
	if _, _, err := w.client.Jobs(context.Background(), api.Query{Filter: `Priority == "x"`}); cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("type mismatch: %v, want CodeInvalid", err)
	}
}

func TestFollowerForwardsToLeader(t *testing.T) {
	leader, follower := newTestAPI(t), newTestAPI(t)
	follower.handler.(*apiHandler).leaderTimeout = 10 * time.Millisecond
	leader.populate("web")
	var forwarded http.Header
	follower.node = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		forwarded = r.Header
		leader.handler.ServeHTTP(w, r)
	})
	follower.leader.Store(&server.Leadership{ID: otherID, Address: "127.0.0.1:1"})
	claim := func(r *http.Request) { r.Header.Set(headerForwarded, "1") } // trusted only from servers
	if got := follower.do("GET", "/v1/job/web", "", claim); got.status != 200 || forwarded.Get(headerForwarded) == "" {
		t.Errorf("a consistent read was not forwarded: %d %q", got.status, got.body)
	}
	if _, _, err := follower.client.Job(context.Background(), "web", api.Query{Stale: true}); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("stale read: %v, want CodeNotFound", err)
	}
	again, got := httptest.NewRequest("GET", "/v1/jobs", nil), httptest.NewRecorder()
	again.TLS = newTestCA(t).connState(nodeID, pki.RoleServer)
	claim(again)
	if follower.handler.ServeHTTP(got, again); got.Code != 500 || got.Body.String() != "No cluster leader" {
		t.Errorf("a forwarded request was forwarded again: %d %q", got.Code, got.Body)
	}
	follower.leader.Store(&server.Leadership{})
	for _, method := range []string{"GET", "PUT"} {
		if got := follower.do(method, "/v1/jobs", `{}`); got.status != 500 || got.body != "No cluster leader" || got.header.Get(cluster.HeaderError) != "unavailable" {
			t.Errorf("%s without a leader = %d %q, want 500 \"No cluster leader\"", method, got.status, got.body)
		}
	}
}

func TestLaggingServerForwardsNodeRequestsToLeader(t *testing.T) {
	leader, follower := newTestAPI(t), newTestAPI(t)
	follower.handler.(*apiHandler).leaderTimeout = 10 * time.Millisecond
	alloc := leader.populate("web")[0]
	leader.node = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "lines") })
	follower.node = leader.handler
	follower.leader.Store(&server.Leadership{ID: otherID, Address: "127.0.0.1:1"})
	logs := "/v1/client/fs/logs/" + alloc.ID.String()
	if got := follower.do("GET", logs, ""); got.status != 200 || got.body != "lines" {
		t.Errorf("logs = %d %q, want 200 \"lines\"", got.status, got.body)
	}
	if got := follower.do("GET", "/v1/client/fs/logs/"+otherID.String(), ""); got.status != 404 || !strings.HasPrefix(got.body, "Unknown allocation") {
		t.Errorf("logs of an unknown allocation = %d %q, want 404", got.status, got.body)
	}
	follower.leader.Store(&server.Leadership{})
	if got := follower.do("GET", logs, ""); got.status != 500 || got.body != "No cluster leader" {
		t.Errorf("logs without a leader = %d %q, want 500 \"No cluster leader\"", got.status, got.body)
	}
}

// TestNodeServesAllocUnknownToLocalServer runs the allocation on a lagging server, whose agent has
// it before its state does.
func TestNodeServesAllocUnknownToLocalServer(t *testing.T) {
	leader, behind := newTestAPI(t), newUnlistenedAPI(t)
	alloc := leader.populate("web")[0]
	behind.leader.Store(&server.Leadership{ID: otherID, Address: "127.0.0.1:1"})
	behind.handler.(*apiHandler).leaderTimeout = 10 * time.Millisecond
	behind.node = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Method+" "+r.URL.Path) })
	ca := newTestCA(t)
	leader.node = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r = r.Clone(r.Context())
		r.TLS = ca.connState(otherID, pki.RoleServer)
		behind.handler.ServeHTTP(w, r)
	})
	for _, c := range []struct{ method, path, want string }{
		{"GET", "/v1/client/fs/logs/" + alloc.ID.String(), ""},
		{"PUT", "/v1/client/allocation/" + alloc.ID.String() + "/restart", ""},
		{"GET", "/v1/allocation/" + alloc.ID.String() + "/checks", "/v1/client/allocation/" + alloc.ID.String() + "/checks"},
		{"GET", "/v1/client/stats", ""},
	} {
		if got := leader.do(c.method, c.path, ""); got.status != 200 || got.body != c.method+" "+cmp.Or(c.want, c.path) {
			t.Errorf("%s %s: %d %q, want 200 from the node", c.method, c.path, got.status, got.body)
		}
	}
	behind.leader.Store(&server.Leadership{})
	forged := httptest.NewRequest("GET", "/v1/client/fs/logs/"+alloc.ID.String(), nil)
	forged.Header.Set(headerNode, nodeID.String())
	for name, state := range map[string]*tls.ConnectionState{"a user": nil, "a client's agent": ca.connState(cluster.ID{7}, pki.RoleClient)} {
		forged.TLS = state
		forged.Header.Set(headerUser, "1")
		got := httptest.NewRecorder()
		if behind.handler.ServeHTTP(got, forged); got.Code == 200 {
			t.Errorf("%s was allowed to choose the target node: %q", name, got.Body)
		}
	}
}

// TestBlockingQueryFollowsLeaderChange partitions the old leader, which never responds.
func TestBlockingQueryFollowsLeaderChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		follower := newUnlistenedAPI(t)
		old, next := cluster.ID{1}, cluster.ID{2}
		requested := make(chan cluster.ID, 10)
		follower.forward = func(w http.ResponseWriter, r *http.Request) error {
			id := follower.leader.Load().ID
			requested <- id
			if id == old {
				<-r.Context().Done() // partitioned
				return cluster.Errorf(cluster.CodeUnavailable, "ask node %s: %w", id, r.Context().Err())
			}
			_, err := io.WriteString(w, "answer")
			return err
		}
		follower.leader.Store(&server.Leadership{ID: old})
		time.AfterFunc(10*time.Minute, func() { follower.leader.Store(&server.Leadership{}) })
		time.AfterFunc(10*time.Minute+2*time.Second, func() { follower.leader.Store(&server.Leadership{ID: next}) })
		start, got := time.Now(), httptest.NewRecorder()
		follower.handler.ServeHTTP(got, httptest.NewRequest("GET", "/v1/jobs?index=5&wait=10m", nil))
		if took := time.Since(start); got.Body.String() != "answer" || <-requested != old || <-requested != next || took > 10*time.Minute+3*time.Second {
			t.Errorf("got %d %q after %v, want a timely response from the new leader", got.Code, got.Body, took)
		}
	})
}

func TestBlockingQueryIsForwardedAfterLostLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newUnlistenedAPI(t)
		w.forward = func(w http.ResponseWriter, r *http.Request) error {
			_, err := io.WriteString(w, "answer")
			return err
		}
		term, end := context.WithCancel(t.Context())
		w.leader.Store(&server.Leadership{ID: nodeID, Self: true, Term: term})
		time.AfterFunc(time.Minute, func() {
			w.leader.Store(&server.Leadership{ID: otherID})
			end()
		})
		start, got := time.Now(), httptest.NewRecorder()
		w.handler.ServeHTTP(got, httptest.NewRequest("GET", "/v1/jobs?index=5&wait=10m", nil))
		if took := time.Since(start); got.Body.String() != "answer" || took > time.Minute+time.Second {
			t.Errorf("got %d %q after %v, want the leader's response within 61s", got.Code, got.Body, took)
		}
	})
}

func TestRequestsWaitForLeader(t *testing.T) {
	ca := newTestCA(t)
	for _, c := range []struct {
		after     time.Duration // until this server is the leader; 0 means never
		forwarded bool
		status    int
	}{{time.Second, false, 200}, {time.Second, true, 200}, {0, false, 500}, {0, true, 500}} {
		synctest.Test(t, func(t *testing.T) {
			w := newUnlistenedAPI(t)
			elected := *w.leader.Load()
			w.leader.Store(&server.Leadership{})
			if c.after > 0 {
				time.AfterFunc(c.after, func() { w.leader.Store(&elected) })
			}
			start, got := time.Now(), httptest.NewRecorder()
			request := httptest.NewRequest("GET", "/v1/jobs", nil)
			request.TLS = ca.connState(otherID, pki.RoleServer)
			request.Header.Set(headerForwarded, "1")
			if !c.forwarded {
				request.TLS = nil
			}
			w.handler.ServeHTTP(got, request)
			waited := time.Since(start)
			if got.Code != c.status || waited < c.after || waited > c.after+leaderTimeout {
				t.Errorf("leader after %v, forwarded %v: %d %q after %v; want %d within the leader timeout", c.after, c.forwarded, got.Code, got.Body, waited, c.status)
			}
		})
	}
}

// TestNodeActionsAreRetriedWithSameID also checks the error for an unknown outcome.
func TestNodeActionsAreRetriedWithSameID(t *testing.T) {
	w := newTestAPI(t)
	w.handler.(*apiHandler).leaderTimeout = 10 * time.Millisecond
	alloc := w.populate("web")[0]
	synctest.Test(t, func(t *testing.T) { // in real time, the first attempt alone could exceed the timeout
		lost := cluster.Errorf(cluster.CodeUnavailable, "ask node %s: connection reset", nodeID)
		unsent := fmt.Errorf("%w (%w)", lost, link.ErrUnsent)
		restart, logs := "/v1/client/allocation/"+alloc.ID.String()+"/restart", "/v1/client/fs/logs/"+alloc.ID.String()
		for _, c := range []struct {
			method, path string
			first        error
			then         error // for all later attempts; nil means success
			status       int
			code         cluster.Code
			repeated     bool
		}{
			{"PUT", restart, lost, nil, http.StatusOK, "", true},
			{"POST", restart, lost, nil, http.StatusOK, "", true},
			{"PUT", restart, lost, lost, http.StatusBadGateway, "", true},
			{"PUT", restart, lost, unsent, http.StatusBadGateway, "", true},
			{"PUT", restart, unsent, nil, http.StatusNotFound, cluster.CodeUnavailable, false},
			{"GET", logs, lost, nil, http.StatusInternalServerError, cluster.CodeUnavailable, false},
		} {
			var names, bodies []string
			w.forward = func(w http.ResponseWriter, r *http.Request) error {
				body, _ := io.ReadAll(r.Body)
				names, bodies = append(names, r.Header.Get(api.HeaderRequestID)), append(bodies, string(body))
				if len(names) == 1 {
					return c.first
				}
				return c.then
			}
			got := w.serve(c.method, c.path, `{"AllTasks":true}`)
			if got.Code != c.status || got.Header().Get(cluster.HeaderError) != string(c.code) || c.repeated != (len(names) > 1) {
				t.Errorf("%s %s, %v, then %v: %d %q %q after %d requests; want %d %q, retried = %v", c.method, c.path, c.first, c.then, got.Code, got.Header().Get(cluster.HeaderError), got.Body, len(names), c.status, c.code, c.repeated)
			}
			if len(slices.Compact(names)) != 1 || len(slices.Compact(bodies)) != 1 || c.method != "GET" && names[0] == "" {
				t.Errorf("%s %s: request IDs %q, bodies %q; want the same on every attempt", c.method, c.path, names, bodies)
			}
		}
	})
}

func TestNodeResponsesAreStreamed(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	if got := w.do("GET", "/v1/client/fs/logs/"+alloc.ID.String(), ""); got.status != 404 || !strings.HasPrefix(got.body, "No path to node "+nodeID.String()) {
		t.Errorf("without a path: %d %q, want 404 \"No path to node\"", got.status, got.body)
	}
	sent := make(chan struct{})
	w.node = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		io.WriteString(rw, `{"Data":"YWJj"}`)
		rw.(http.Flusher).Flush()
		<-sent // the first frame must arrive before there is a second
		io.WriteString(rw, `{"Data":"ZGVm","File":"`+r.URL.Path+"?"+r.URL.RawQuery+`"}`)
	})
	frames, err := w.client.Logs(context.Background(), alloc.ID, api.LogOptions{Task: "main", Follow: true}, api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	defer frames.Close()
	if first, err := frames.Next(); err != nil || string(first.Data) != "abc" {
		t.Fatalf("got %+v, %v; want \"abc\"", first, err)
	}
	close(sent)
	second, err := frames.Next()
	want := "/v1/client/fs/logs/" + alloc.ID.String() + "?follow=true&offset=0&origin=start&task=main&type=stdout"
	if err != nil || string(second.Data) != "def" || second.File != want {
		t.Errorf("got %+v, %v; want \"def\" from %s", second, err, want)
	}
	w.node = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) { io.WriteString(rw, r.URL.Path) })
	if got := w.do("GET", "/v1/allocation/"+alloc.ID.String()+"/checks", ""); got.body != "/v1/client/allocation/"+alloc.ID.String()+"/checks" {
		t.Errorf("checks were requested at %q, want the client route", got.body)
	}
	if got := w.do("GET", "/v1/client/stats", ""); got.body != "/v1/client/stats" {
		t.Errorf("stats of the only node: %d %q, want the node's response", got.status, got.body)
	}
	w.node = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) { io.Copy(rw, r.Body) })
	for id, want := range map[string]string{nodeID.String(): nodeID.String(), otherID.String(): "Unknown node", "x": "Unknown node"} {
		if got := w.do("POST", "/v1/client/metadata", `{"NodeID":"`+id+`","Meta":{"a":"b"}}`); !strings.Contains(got.body, want) {
			t.Errorf("meta of the node that the body names: %d %q, want %s", got.status, got.body, want)
		}
	}
}

func TestPanicIsLoggedAndReturns500(t *testing.T) {
	w := newTestAPI(t)
	var log bytes.Buffer
	h := newAPIHandler(Config{Core: w, Logger: slog.New(slog.NewTextHandler(&log, nil)), Self: func() api.Agent { panic("oh") }})
	recorder := httptest.NewRecorder()
	h.ServeHTTP(recorder, httptest.NewRequest("GET", "/v1/agent/self", nil))
	if recorder.Code != 500 || !strings.Contains(recorder.Body.String(), "bug") || !strings.Contains(log.String(), "stack=") {
		t.Errorf("got %d %q, log %q; want 500 and a logged stack", recorder.Code, recorder.Body, log.String())
	}
}

func TestPanicAbortsPartialResponse(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	w.node = http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		io.WriteString(rw, "half")
		rw.(http.Flusher).Flush()
		panic("oh")
	})
	body, err := w.client.ReadFile(context.Background(), alloc.ID, "/x", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	if text, err := io.ReadAll(body); err == nil || string(text) != "half" {
		t.Errorf("read %q, %v; want \"half\" and an error", text, err)
	}
}

func TestStatusRoutes(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	for path, want := range map[string]string{
		"/v1/regions":                              `["global"]`,
		"/v1/status/leader":                        `"127.0.0.1:4647"`,
		"/v1/status/peers":                         `["127.0.0.1:4647"]`,
		"/v1/agent/health?type=server":             `{"server":{"ok":true,"message":"ok"}}`,
		"/v1/job/web/deployment?namespace=default": "",
	} {
		got := w.do("GET", path, "")
		if got.status != 200 || want != "" && got.body != want {
			t.Errorf("%s: %d %s, want 200 %s", path, got.status, got.body, want)
		}
	}
	for _, path := range []string{"/v1/system/gc", "/v1/system/reconcile/summaries"} {
		if got := w.do("PUT", path, ""); got.status != 200 || got.body != "null" {
			t.Errorf("%s: %d %q, want 200 null", path, got.status, got.body)
		}
	}
	metrics := "\n" + w.do("GET", "/v1/metrics?format=prometheus", "").body
	for _, line := range []string{"cluster_state_jobs 1", "cluster_client_lost_total 3", "# TYPE cluster_client_lost_total counter", `cluster_client_busy{task="a"} 1`, `cluster_client_busy{task="b"} 2`} {
		if !strings.Contains(metrics, "\n"+line+"\n") {
			t.Errorf("metrics lack %s: %s", line, metrics)
		}
	}
	if got := w.do("GET", "/", ""); got.status != 307 || got.header.Get("Location") != "/ui/" {
		t.Errorf("GET / = %d to %q, want 307 to /ui/", got.status, got.header.Get("Location"))
	}
	self, err := w.client.AgentSelf(context.Background())
	if err != nil || self.Stats["nomad"]["leader"] != "true" {
		t.Errorf("self is %+v, %v; want the leader", self, err)
	}
	members, err := w.client.Members(context.Background())
	if err != nil || members.ServerName != "one" {
		t.Errorf("members are %+v, %v; want server name \"one\"", members, err)
	}
}
