package web

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// batchText returns the JSON of a batch job with further settings.
func batchText(id, more string) string {
	return fmt.Sprintf(`{"Job": {"ID": %q, "Type": "batch", "Meta": {"team": "blue", "size": "1"}, %s, "TaskGroups": [{"Name": "app",
		"Tasks": [{"Name": "main", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}]}]}}`, id, more)
}

const parameterized = `"ParameterizedJob": {"MetaRequired": ["input"], "MetaOptional": ["size"]}`

func (a *testAPI) submit(text string) api.JobRegisterResponse {
	a.t.Helper()
	got := a.do("PUT", "/v1/jobs", text)
	var response api.JobRegisterResponse
	if err := json.Unmarshal([]byte(got.body), &response); err != nil || got.status != 200 {
		a.t.Fatalf("register: %d %s, want 200", got.status, got.body)
	}
	return response
}

func TestDispatchParameterizedJob(t *testing.T) {
	w := newTestAPI(t)
	if response := w.submit(batchText("encode", parameterized)); !response.EvalID.IsZero() || response.EvalCreateIndex != 0 {
		t.Errorf("registering the parent created an evaluation: %+v", response)
	}
	ctx := context.Background()
	response, err := w.client.DispatchJob(ctx, "encode", api.JobDispatchRequest{Payload: []byte("a\x00b"), Meta: map[string]string{"input": "x", "size": "2"},
		IdPrefixTemplate: "night", Priority: 70}, "once", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	if !regexp.MustCompile(`^encode/dispatch-night-\d{10}-[0-9a-f]{8}$`).MatchString(response.DispatchedJobID) || response.EvalID.IsZero() ||
		response.EvalCreateIndex != response.Index || response.JobCreateIndex != response.Index {
		t.Errorf("response = %+v, want a child ID and an evaluation at one index", response)
	}
	launch := w.Snapshot().Job("default", response.DispatchedJobID)
	if !launch.Dispatched || launch.ParentID != "encode" || launch.Name != launch.ID || string(launch.Payload) != "a\x00b" || launch.Priority != 70 ||
		launch.DispatchIdempotencyToken != "once" || launch.ParameterizedJob == nil ||
		!maps.Equal(launch.Meta, map[string]string{"team": "blue", "size": "2", "input": "x"}) {
		t.Errorf("launch: %+v, want a child with the token and merged meta", launch)
	}
	if eval := w.Snapshot().Eval(response.EvalID); eval.JobID != launch.ID || eval.Priority != 70 || eval.TriggeredBy != cluster.TriggerJobRegister {
		t.Errorf("evaluation: %+v, want job-register for the child at priority 70", eval)
	}
	if meta := w.Snapshot().Job("default", "encode").Meta; len(meta) != 2 || meta["size"] != "1" {
		t.Errorf("the parent's meta: %v, want it unchanged", meta)
	}
	again, err := w.client.DispatchJob(ctx, "encode", api.JobDispatchRequest{Meta: map[string]string{"input": "y"}}, "once", api.Query{})
	if err != nil || again.DispatchedJobID != response.DispatchedJobID || !again.EvalID.IsZero() || again.JobCreateIndex != response.JobCreateIndex {
		t.Errorf("the same token: %+v, %v; want the same child and no evaluation", again, err)
	}
	other, err := w.client.DispatchJob(ctx, "encode", api.JobDispatchRequest{Meta: map[string]string{"input": "y"}}, "", api.Query{})
	if err != nil || other.DispatchedJobID == response.DispatchedJobID {
		t.Errorf("without a token: %+v, %v; want a new child", other, err)
	}
	raw := w.do("PUT", "/v1/job/encode/dispatch", `{"Meta": {"input": "z"}}`, func(r *http.Request) { r.Header.Set(api.HeaderRequestID, "r") })
	if repeated := w.do("POST", "/v1/job/encode/dispatch", `{"Meta": {"input": "z"}}`, func(r *http.Request) { r.Header.Set(api.HeaderRequestID, "r") }); repeated.body != raw.body || raw.status != 200 {
		t.Errorf("a repeated request got a different response: %s, then %s", raw.body, repeated.body)
	}

	// The parent's summary counts its children.
	list, _, err := w.client.Jobs(ctx, api.Query{})
	if err != nil || len(list) != 4 || !list[0].ParameterizedJob || list[0].Periodic || list[0].JobSummary.Children != (cluster.ChildrenSummary{Pending: 3}) ||
		list[0].Status != "running" || list[1].ParameterizedJob || list[1].ParentID != "encode" {
		t.Errorf("list: %+v, %v; want a running parent with 3 pending children", list, err)
	}
	if summary, _, err := w.client.JobSummary(ctx, "encode", api.Query{}); err != nil || summary.Children.Pending != 3 || summary.Launches != nil {
		t.Errorf("summary: %+v, %v; want 3 pending children", summary, err)
	}
	// Stopping the parent creates no evaluation and leaves its children running.
	stopped, err := w.client.DeregisterJob(ctx, "encode", false, api.Query{})
	if err != nil || !stopped.EvalID.IsZero() || w.Snapshot().Job("default", "encode").Status != "dead" || w.Snapshot().Job("default", launch.ID).Stop {
		t.Errorf("stopped: %+v, %v; want a dead parent, no evaluation and the child not stopped", stopped, err)
	}
}

func TestDispatchRejections(t *testing.T) {
	w := newTestAPI(t)
	w.submit(batchText("encode", parameterized))
	w.submit(batchText("needy", `"ParameterizedJob": {"Payload": "required"}`))
	w.submit(batchText("strict", `"ParameterizedJob": {"Payload": "forbidden"}`))
	w.submit(batchText("stopped", parameterized))
	w.submit(batchText("nightly", `"Periodic": {"Specs": ["@daily"]}`))
	w.submit(batchText("both", `"Periodic": {"Specs": ["@daily"]}, "ParameterizedJob": {}`))
	w.submit(batchText("always", `"Periodic": {"Specs": ["* * * * * * *"]}`))
	w.register("web")
	w.do("DELETE", "/v1/job/stopped", "")
	large := strings.Repeat("A", 4*(cluster.MaxPayload/3+1))
	for _, c := range []struct {
		path, body string
		status     int
		text       string
	}{
		{"/v1/job/none/dispatch", "", 404, "job not found"},
		{"/v1/job/web/dispatch", "", 400, `dispatch job "web": not a parameterized job: it has no "parameterized" block`},
		{"/v1/job/nightly/dispatch", "", 400, `dispatch job "nightly": not a parameterized job: it has no "parameterized" block`},
		{"/v1/job/stopped/dispatch", "", 400, `dispatch job "stopped": the job is stopped; submit it again with "job run"`},
		{"/v1/job/encode/dispatch", `{"JobID": "other"}`, 400, `Job ID does not match: the path has "encode", the body "other"`},
		{"/v1/job/encode/dispatch", `{}`, 400, `dispatch job "encode": missing required meta keys: "input"`},
		{"/v1/job/encode/dispatch", `{"Meta": {"input": "x", "sise": "2", "team": "red"}}`, 400, `dispatch job "encode": meta keys not allowed: "sise", "team"`},
		{"/v1/job/encode/dispatch", `{"Meta": {"input": "x"}, "Payload": "` + large + `"}`, 413,
			`dispatch job "encode": the payload exceeds the maximum size: 16386 bytes, the limit is 16384`},
		{"/v1/job/encode/dispatch", `{"Meta": {"input": "x"}, "Payload": "%"}`, 400, "read dispatch: Payload: illegal base64 data at input byte 0"},
		{"/v1/job/encode/dispatch", `{"Meta": {"input": "x"}, "Priority": 101}`, 400, `dispatch job "encode": the priority must be between 1 and 100, got 101`},
		{"/v1/job/encode/dispatch", `{"Meta": {"input": "x"}, "IdPrefixTemplate": "a b"}`, 400,
			`dispatch job "encode": the ID prefix "a b" must be at most 128 bytes, without spaces or slashes`},
		{"/v1/job/encode/dispatch?idempotency_token=" + strings.Repeat("x", 129), `{"Meta": {"input": "x"}}`, 400,
			`dispatch job "encode": the idempotency token is 129 bytes long, the limit is 128`},
		{"/v1/job/needy/dispatch", "", 400, `dispatch job "needy": a payload is required`},
		{"/v1/job/strict/dispatch/payload", "text", 400, `dispatch job "strict": a payload is not allowed`},
		{"/v1/job/strict/dispatch/payload", strings.Repeat("x", maxDispatch+1), 413,
			`dispatch job "strict": the payload exceeds the maximum size: the limit is 16384 bytes`},
		{"/v1/job/none/periodic/force", "", 404, "job not found"},
		{"/v1/job/web/periodic/force", "", 400, `launch job "web": not a periodic job: it has no "periodic" block`},
		{"/v1/job/both/periodic/force", "", 400, `launch job "both": it is also parameterized; force the child jobs that "job dispatch" creates instead`},
		{"/v1/job/always/periodic/force", "", 400, `launch job "always": its schedule already uses every second of the next minute`},
		{"/v1/job/nightly/evaluate", "", 400, `evaluate job "nightly": it is a periodic or parameterized job; evaluate one of its child jobs`},
		{"/v1/jobs", batchText("broken", `"Periodic": {"Specs": ["30-10 * * * *"]}`), 400, `ends before it starts`},
	} {
		if got := w.do("PUT", c.path, c.body); got.status != c.status || !strings.Contains(got.body, c.text) {
			t.Errorf("%s %.100s: %d %s, want %d %s", c.path, c.body, got.status, got.body, c.status, c.text)
		}
	}
	if got := w.do("PUT", "/v1/job/needy/dispatch/payload", "text"); got.status != 200 {
		t.Errorf("raw payload: %d %s, want 200", got.status, got.body)
	}
}

func TestForcePeriodicJob(t *testing.T) {
	w := newTestAPI(t)
	w.submit(batchText("nightly", `"Periodic": {"Specs": ["@daily"]}`))
	ids := map[string]bool{}
	for range 3 { // launches within one second get distinct names
		response, err := w.client.ForceJob(context.Background(), "nightly", api.Query{})
		if err != nil || response.EvalID.IsZero() || response.EvalCreateIndex != response.Index || !strings.HasPrefix(response.LaunchedJobID, "nightly/periodic-") {
			t.Fatalf("got %+v, %v; want a periodic child with an evaluation", response, err)
		}
		ids[response.LaunchedJobID] = true
		launch := w.Snapshot().Job("default", response.LaunchedJobID)
		if launch.Periodic != nil || launch.ParentID != "nightly" || w.Snapshot().Eval(response.EvalID).TriggeredBy != cluster.TriggerPeriodicJob {
			t.Errorf("got %+v, want a non-periodic child of nightly", launch)
		}
	}
	if l := w.Snapshot().Launches("default", "nightly"); len(ids) != 3 || l.Last != 0 || len(l.Ran) != 0 {
		t.Errorf("%v: %+v, want 3 children and no scheduled launch recorded", ids, l)
	}
}

func TestSubmittedJobCannotClaimParent(t *testing.T) {
	w := newTestAPI(t)
	w.submit(batchText("fake", `"ParentID": "encode", "Dispatched": true, "Payload": "YQ==", "DispatchIdempotencyToken": "x"`))
	if job := w.Snapshot().Job("default", "fake"); job.ParentID != "" || job.Dispatched || job.Payload != nil || job.DispatchIdempotencyToken != "" {
		t.Errorf("got %+v, want no parent, payload or dispatch fields", job)
	}
	w.submit(batchText("encode", parameterized))
	response, err := w.client.DispatchJob(context.Background(), "encode", api.JobDispatchRequest{Payload: []byte("a"), Meta: map[string]string{"input": "x"}}, "once", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	w.submit(batchText(response.DispatchedJobID, `"Priority": 51`))
	if job := w.Snapshot().Job("default", response.DispatchedJobID); job.Version != 1 || job.ParentID != "encode" || !job.Dispatched || string(job.Payload) != "a" {
		t.Errorf("changed: %+v, want version 1 with its parent and payload", job)
	}
}

// A child job's ID may exceed the limit for user-chosen IDs.
func TestChildJobWithLongIDCanBeUpdated(t *testing.T) {
	w := newTestAPI(t)
	id := strings.Repeat("e", cluster.MaxNameLength)
	w.submit(batchText(id, parameterized))
	response, err := w.client.DispatchJob(context.Background(), id, api.JobDispatchRequest{IdPrefixTemplate: strings.Repeat("p", 128), Meta: map[string]string{"input": "x"}}, "", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	launch := response.DispatchedJobID
	w.submit(batchText(launch, `"Priority": 51`))
	if _, err := w.client.ScaleJob(context.Background(), launch, api.JobScaleRequest{Count: new(int64(2)), Target: map[string]string{"Group": "app"}}, api.Query{}); err != nil {
		t.Error(err)
	}
	if _, err := w.client.RevertJob(context.Background(), api.JobRevertRequest{JobID: launch}, api.Query{}); err != nil {
		t.Error(err)
	}
	if job := w.Snapshot().Job("default", launch); job.Version != 3 || job.Priority != 50 || job.TaskGroups[0].Count != 1 {
		t.Errorf("version %d has priority %d, want version 3, priority 50 and count 1", job.Version, job.Priority)
	}
	w.expectError("PUT", "/v1/jobs", batchText(launch+"x", `"ParentID": "`+id+`"`), 400, "the limit is 128")
}

// A scheduled launch that was decided before a forced one must not overlap it.
func TestForcedLaunchPreemptsScheduledLaunch(t *testing.T) {
	w := newTestAPI(t)
	w.submit(batchText("nightly", `"Periodic": {"Specs": ["@daily"], "ProhibitOverlap": true}`))
	job := w.Snapshot().Job("default", "nightly")
	slot := &state.LaunchJob{At: 1, Namespace: "default", ParentID: "nightly", CreateIndex: job.CreateIndex, Job: job.PeriodicLaunch(86400),
		Launches: w.Snapshot().Launches("default", "nightly")}
	meanwhile := true
	w.beforeApply = func(state.Command) {
		if meanwhile {
			meanwhile = false
			w.do("PUT", "/v1/job/nightly/periodic/force", "")
		}
	}
	if response, err := w.client.ForceJob(context.Background(), "nightly", api.Query{}); err != nil || response.LaunchedJobID == "" {
		t.Errorf("two concurrent forced launches: %+v, %v; want a child job", response, err)
	}
	if _, err := w.Apply(context.Background(), slot); cluster.CodeOf(err) != cluster.CodeConflict {
		t.Errorf("scheduled launch: %v, want CodeConflict", err)
	}
	if launches := slices.Collect(w.Snapshot().Launched("default", "nightly")); len(launches) != 2 {
		t.Errorf("there are %d launches, want 2", len(launches))
	}
}

// A disabled schedule may be invalid, and reserves no launch times.
func TestForceLaunchWithDisabledSchedule(t *testing.T) {
	w := newTestAPI(t)
	for id, periodic := range map[string]string{"none": `{"Enabled": false}`, "wrong": `{"Enabled": false, "Specs": ["30-10 * * * *"], "TimeZone": "Nowhere"}`,
		"always": `{"Enabled": false, "Specs": ["* * * * * * *"]}`} {
		w.submit(batchText(id, `"Periodic": `+periodic))
		if _, err := w.client.ForceJob(context.Background(), id, api.Query{}); err != nil {
			t.Error(err)
		}
	}
	w.expectError("PUT", "/v1/jobs", batchText("wrong", `"Periodic": {"Specs": ["30-10 * * * *"]}`), 400, "ends before it starts")
}

func TestLaunchPermissionForcesOnlyItsPeriodicJob(t *testing.T) {
	rules := map[string]string{}
	for secret, permissions := range map[string]string{"launcher": "launch nightly", "reader": "read"} {
		var err error
		if rules[secret], _, err = acl.Rules(permissions, cluster.DefaultNamespace); err != nil {
			t.Fatal(err)
		}
	}
	w := newACLTestAPI(t, rules)
	periodic := func(id string) string { return batchText(id, `"Periodic": {"Specs": ["0 0 29 2 *"]}`) }
	for _, id := range []string{"nightly", "other"} {
		w.putAsRoot("/v1/jobs", json.RawMessage(periodic(id)))
	}
	for _, c := range []struct {
		secret, path, body string
		want               int
	}{
		{"launcher", "/v1/job/nightly/periodic/force", "", http.StatusOK},
		{"launcher", "/v1/job/other/periodic/force", "", http.StatusForbidden},
		{"launcher", "/v1/jobs", periodic("nightly"), http.StatusForbidden},
		{"reader", "/v1/job/nightly/periodic/force", "", http.StatusForbidden},
	} {
		if got := w.doAs(remoteCaller, c.secret, "PUT", c.path, c.body); got.Code != c.want {
			t.Errorf("%s at %s: %d %s, want %d", c.secret, c.path, got.Code, got.Body, c.want)
		}
	}
}
