package web

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// registerVersions registers n different versions of a job and returns the newest.
func (a *testAPI) registerVersions(id string, n int) *cluster.Job {
	a.t.Helper()
	for i := range n {
		body := fmt.Sprintf(`{"Job": %s, "Submission": {"Source": "source %d", "Format": "hcl2", "VariableFlags": {"a": "%d"}, "Variables": "b = 1"}}`,
			strings.Replace(jobText(id), `"team": `, fmt.Sprintf(`"release": "%d", "team": `, i), 1), i, i)
		if got := a.do("PUT", "/v1/jobs", body); got.status != 200 {
			a.t.Fatalf("register: %d %s, want 200", got.status, got.body)
		}
	}
	return a.Snapshot().Job("default", id)
}

// expectError checks the status and text of a failing request.
func (a *testAPI) expectError(method, path, body string, status int, text string) {
	a.t.Helper()
	before := a.Snapshot().Index()
	if got := a.do(method, path, body); got.status != status || !strings.Contains(got.body, text) {
		a.t.Errorf("%s %s %s: %d %s, want %d %s", method, path, body, got.status, got.body, status, text)
	}
	if job := a.Snapshot().Job("default", "web"); job != nil && job.ModifyIndex > before {
		a.t.Errorf("%s %s %s: it was refused, but the job changed", method, path, body)
	}
}

func TestRevertRegistersOldVersion(t *testing.T) {
	w := newTestAPI(t)
	w.registerVersions("web", 3)
	w.apply(&state.MarkVersion{At: 1, Version: state.JobVersion{Namespace: "default", ID: "web", CreateIndex: w.Snapshot().Job("default", "web").CreateIndex},
		Stable: new(true), Tag: &cluster.JobVersionTag{Name: "first"}})
	got := w.do("PUT", "/v1/job/web/revert", `{"JobID": "web", "JobVersion": 0, "EnforcePriorVersion": 2}`)
	if got.status != 200 {
		t.Fatalf("revert: %d %s, want 200", got.status, got.body)
	}
	assertFields(t, "revert", got.body, "EvalID EvalCreateIndex JobModifyIndex Warnings Index LastContact KnownLeader NextToken")
	job := w.Snapshot().Job("default", "web")
	if job.Version != 3 || job.Meta["release"] != "0" || job.Stable || job.VersionTag != nil {
		t.Errorf("reverted job: %+v, want version 3 with release 0, not stable or tagged", job)
	}
	source, _, err := w.client.JobSubmission(context.Background(), "web", 3, api.Query{})
	if err != nil || source.Source != "source 0" || source.VariableFlags["a"] != "0" || source.Variables != "b = 1" || source.Version != 3 {
		t.Errorf("submission = %+v, %v; want version 0's source as version 3", source, err)
	}
	var response api.JobRegisterResponse
	if err := json.Unmarshal([]byte(got.body), &response); err != nil || w.Snapshot().Eval(response.EvalID).TriggeredBy != cluster.TriggerJobRegister {
		t.Errorf("response = %+v, %v; want a job-register evaluation", response, err)
	}
}

func TestRevertRejections(t *testing.T) {
	w := newTestAPI(t)
	w.registerVersions("web", 2)
	for _, c := range []struct {
		job, body string
		status    int
		text      string
	}{
		{"none", `{"JobVersion": 0}`, 404, "job not found"},
		{"web", `{"JobID": "other", "JobVersion": 0}`, 400, "Job ID does not match"},
		{"web", `{"JobVersion": 1}`, 400, "can't revert to current version"},
		{"web", `{"JobVersion": 9}`, 400, `job "web" in namespace "default" at version 9 not found`},
		{"web", `{"JobVersion": 0, "EnforcePriorVersion": 7}`, 400, "Current job has version 1; enforcing version 7"},
		{"web", ``, 400, "Request body is empty"},
	} {
		w.expectError("POST", "/v1/job/"+c.job+"/revert", c.body, c.status, c.text)
	}
}

func TestVersionDiffs(t *testing.T) {
	w := newTestAPI(t)
	w.registerVersions("web", 3)
	ctx := context.Background()
	if _, err := w.client.TagJob(ctx, "web", "first", api.JobTagRequest{Version: 0}, api.Query{}); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		against string
		want    []string // the old and new release of each diff
	}{
		{"", []string{"1 2", "0 1"}},
		{"diff_version=0", []string{"0 2", "0 1", ""}},
		{"diff_tag=first", []string{"0 2", "0 1", ""}},
		{"diff_version=2", []string{"", "2 1", "2 0"}},
	} {
		var response api.JobVersions
		got := w.do("GET", "/v1/job/web/versions?diffs=true&"+c.against, "")
		if err := json.Unmarshal([]byte(got.body), &response); err != nil || len(response.Versions) != 3 {
			t.Fatalf("%s: %d %s, %v; want 3 versions", c.against, got.status, got.body, err)
		}
		var reported []string
		for _, d := range response.Diffs {
			text := ""
			for _, f := range d.Fields {
				if f.Name == "Meta[release]" && f.Type == cluster.DiffEdited {
					text = f.Old + " " + f.New
				}
			}
			reported = append(reported, text)
		}
		if !slices.Equal(reported, c.want) {
			t.Errorf("%s: %q, want %q", c.against, reported, c.want)
		}
	}
	if got := w.do("GET", "/v1/job/web/versions", ""); !strings.Contains(got.body, `"Diffs":null`) {
		t.Errorf("without diffs requested: %s, want null Diffs", got.body)
	}
	w.expectError("GET", "/v1/job/web/versions?diffs=true&diff_version=9", "", 404, "version \"9\" not found")
	w.expectError("GET", "/v1/job/web/versions?diffs=true&diff_tag=none", "", 404, "version \"none\" not found")
	w.expectError("GET", "/v1/job/web/versions?diffs=true&diff_version=x", "", 400, "expected a number")
}

func TestVersionTags(t *testing.T) {
	w := newTestAPI(t)
	w.registerVersions("team/web", 2)
	ctx, q := context.Background(), api.Query{}
	tag, err := w.client.TagJob(ctx, "team/web", "golden", api.JobTagRequest{Version: 0, Description: "as it was"}, q)
	if err != nil || tag.Name != "golden" || tag.Description != "as it was" || tag.TaggedTime == 0 || tag.Index == 0 {
		t.Fatalf("tag: %+v, %v; want golden with its description, time and index", tag, err)
	}
	if v := w.Snapshot().JobVersion("default", "team/web", 0); v.VersionTag == nil || v.VersionTag.Name != "golden" {
		t.Errorf("tagged version: %+v, want the tag golden", v)
	}
	if _, err := w.client.TagJob(ctx, "team/web", "golden", api.JobTagRequest{Latest: true}, q); cluster.CodeOf(err) != cluster.CodeRejected {
		t.Errorf("duplicate tag name: %v, want CodeRejected", err)
	}
	if _, err := w.client.TagJob(ctx, "team/web", "now", api.JobTagRequest{Latest: true}, q); err != nil || w.Snapshot().Job("default", "team/web").VersionTag == nil {
		t.Errorf("tag the newest: %v", err)
	}
	if _, err := w.client.TagJob(ctx, "team/web", strings.Repeat("x", maxTag+1), api.JobTagRequest{}, q); cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("overlong tag name: %v, want CodeInvalid", err)
	}
	if err := w.client.UntagJob(ctx, "team/web", "golden", q); err != nil || w.Snapshot().JobVersion("default", "team/web", 0).VersionTag != nil {
		t.Errorf("unset: %v", err)
	}
	if err := w.client.UntagJob(ctx, "team/web", "golden", q); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("unset a missing tag: %v, want CodeNotFound", err)
	}
	if _, err := w.client.TagJob(ctx, "none", "x", api.JobTagRequest{}, q); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("tag a missing job: %v, want CodeNotFound", err)
	}
	if err := w.client.MarkStable(ctx, api.JobStableRequest{JobID: "team/web", JobVersion: 0, Stable: true}, q); err != nil || !w.Snapshot().JobVersion("default", "team/web", 0).Stable {
		t.Errorf("mark stable: %v", err)
	}
}

func TestScaleJob(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	if d := w.Snapshot().Deployment(alloc.DeploymentID); !d.Active() { // an active deployment does not block scaling
		t.Fatalf("the deployment is %+v, want it active", d)
	}
	w.apply(&state.ReportAllocs{At: 2, Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientRunning, Health: cluster.HealthHealthy, HealthTime: 2}}})

	response, err := w.client.ScaleJob(context.Background(), "web", api.JobScaleRequest{Count: new(int64(3)), Message: "busy",
		Target: map[string]string{"Group": "app", "Job": "web"}, Meta: map[string]any{"by": "hand"}}, api.Query{})
	if err != nil || w.Snapshot().Eval(response.EvalID).TriggeredBy != cluster.TriggerJobScaling {
		t.Fatalf("scale: %+v, %v; want a scaling evaluation", response, err)
	}
	if job := w.Snapshot().Job("default", "web"); job.TaskGroups[0].Count != 3 || job.Version != 1 || job.JobModifyIndex != response.JobModifyIndex {
		t.Errorf("scaled job: %+v, want count 3 at version 1", job)
	}
	entry, err := w.client.ScaleJob(context.Background(), "web", api.JobScaleRequest{Message: "cannot tell", Error: true, Target: map[string]string{"Group": "app"}}, api.Query{})
	if err != nil || !entry.EvalID.IsZero() || w.Snapshot().Job("default", "web").Version != 1 {
		t.Errorf("event without a count: %+v, %v; want no evaluation or new version", entry, err)
	}
	scaling, meta, err := w.client.JobScaling(context.Background(), "web", api.Query{})
	if err != nil || meta.Index == 0 {
		t.Fatalf("read scaling: %v", err)
	}
	g := scaling.TaskGroups["app"]
	if scaling.JobID != "web" || g.Desired != 3 || g.Placed != 1 || g.Running != 1 || g.Healthy != 1 || g.Unhealthy != 0 || len(g.Events) != 2 ||
		!g.Events[0].Error || g.Events[1].PreviousCount != 2 || *g.Events[1].Count != 3 || *g.Events[1].EvalID != response.EvalID || g.Events[1].Meta["by"] != "hand" {
		t.Errorf("scaling: %+v, want an error event and a change from 2 to 3", scaling)
	}
	assertFields(t, "scaling", w.do("GET", "/v1/job/web/scale", "").body, "JobID Namespace JobCreateIndex JobModifyIndex JobStopped TaskGroups")
}

func TestScaleRejections(t *testing.T) {
	w := newTestAPI(t)
	bounded := strings.Replace(jobText("web"), `"Count": 2,`, `"Count": 2, "Scaling": {"Min": 1, "Max": 4},`, 1)
	if got := w.do("PUT", "/v1/jobs", `{"Job": `+bounded+`}`); got.status != 200 {
		t.Fatal(got.body)
	}
	for _, c := range []struct {
		path, body string
		status     int
		text       string
	}{
		{"none", `{"Count": 3, "Target": {"Group": "app"}}`, 404, "job not found"},
		{"web", `{"Count": 3}`, 400, "missing task group"},
		{"web", `{"Count": 3, "Target": {"Group": "none"}}`, 400, "does not exist in job"},
		{"web", `{"Count": -1, "Target": {"Group": "app"}}`, 400, "can't be negative"},
		{"web", `{"Count": 0, "Target": {"Group": "app"}}`, 400, "minimum: 0 < 1"},
		{"web", `{"Count": 5, "Target": {"Group": "app"}}`, 400, "maximum: 5 > 4"},
		{"web", `{"Count": 3, "Error": true, "Target": {"Group": "app"}}`, 400, "must not have a count"},
		{"web", `{"Count": 3, "JobModifyIndex": 1, "Target": {"Group": "app"}}`, 400, "conflicting job modify index"},
		{"web", `{"Count": 3, "Target": {"Group": "app", "Job": "other"}}`, 400, "Job ID does not match"},
	} {
		w.expectError("PUT", "/v1/job/"+c.path+"/scale", c.body, c.status, c.text)
	}
	w.do("DELETE", "/v1/job/web", "")
	w.expectError("PUT", "/v1/job/web/scale", `{"Count": 3, "Target": {"Group": "app"}}`, 400, "the job is stopped")
}

func TestRetriedJobChangesApplyOnce(t *testing.T) {
	w := newTestAPI(t)
	w.registerVersions("web", 2)
	for _, c := range []struct{ path, body string }{
		{"revert", `{"JobVersion": 0}`},
		{"scale", `{"Count": 4, "Target": {"Group": "app"}}`},
		{"evaluate", ``},
	} {
		named := func(r *http.Request) { r.Header.Set(api.HeaderRequestID, "once "+c.path) }
		first := w.do("PUT", "/v1/job/web/"+c.path, c.body, named)
		version := w.Snapshot().Job("default", "web").Version
		again := w.do("PUT", "/v1/job/web/"+c.path, c.body, named)
		var a, b api.JobRegisterResponse
		if json.Unmarshal([]byte(first.body), &a) != nil || json.Unmarshal([]byte(again.body), &b) != nil || a.EvalID.IsZero() || a.EvalID != b.EvalID {
			t.Errorf("%s: %s, then %s; want the same evaluation", c.path, first.body, again.body)
		}
		if got := w.Snapshot().Job("default", "web").Version; got != version {
			t.Errorf("%s: the request was applied twice", c.path)
		}
	}
}

// TestDifferentRequestsWithSameIDAllApply simulates a proxy that gives several requests one ID.
func TestDifferentRequestsWithSameIDAllApply(t *testing.T) {
	w := newTestAPI(t)
	named := func(r *http.Request) { r.Header.Set(api.HeaderRequestID, "trace") }
	for _, c := range []struct {
		method, path, body string
		done               func() bool
	}{
		{"PUT", "/v1/jobs", `{"Job": ` + jobText("web") + `}`, func() bool { return w.Snapshot().Job("default", "web") != nil }},
		{"PUT", "/v1/jobs", `{"Job": ` + jobText("other") + `}`, func() bool { return w.Snapshot().Job("default", "other") != nil }},
		{"PUT", "/v1/job/web/scale", `{"Count": 4, "Target": {"Group": "app"}}`, func() bool { return w.Snapshot().Job("default", "web").TaskGroups[0].Count == 4 }},
		{"PUT", "/v1/job/other/scale", `{"Count": 4, "Target": {"Group": "app"}}`, func() bool { return w.Snapshot().Job("default", "other").TaskGroups[0].Count == 4 }},
		{"DELETE", "/v1/job/web", ``, func() bool { return w.Snapshot().Job("default", "web").Stop }},
		{"DELETE", "/v1/job/web?purge=true", ``, func() bool { return w.Snapshot().Job("default", "web") == nil }},
	} {
		if got := w.do(c.method, c.path, c.body, named); got.status != 200 || !c.done() {
			t.Errorf("%s %s %s: %d %s, want 200 and the change applied", c.method, c.path, c.body, got.status, got.body)
		}
	}
	before := w.Snapshot().Job("default", "other").Version
	if got := w.do("POST", "/v1/job/other/scale", `{"Count": 4, "Target": {"Group": "app"}}`, named); got.status != 200 || w.Snapshot().Job("default", "other").Version != before {
		t.Errorf("repeated request: %d %s, want 200 and no new version", got.status, got.body)
	}
}

// TestRetriedRequestsReturnOriginalResult retries writes that their own first attempt has made
// invalid.
func TestRetriedRequestsReturnOriginalResult(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	w.registerVersions("web", 2)
	for _, job := range []string{
		`{"ID": "made", "Type": "batch", "ParameterizedJob": {}, "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}]}]}`,
		`{"ID": "timed", "Type": "batch", "Periodic": {"Spec": "0 0 1 1 *"}, "TaskGroups": [{"Name": "g", "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "/bin/true"}}]}]}`,
	} {
		if got := w.do("PUT", "/v1/jobs", `{"Job": `+job+`}`); got.status != 200 {
			t.Fatal(got.body)
		}
	}
	deployment := func(status string) {
		d := *w.Snapshot().Deployment(alloc.DeploymentID)
		d.ID[15]++ // a terminal deployment cannot be changed
		d.Status, d.JobVersion = status, w.Snapshot().Job("default", "web").Version
		alloc.DeploymentID = d.ID
		w.apply(&state.UpsertDeployments{At: 1, Deployments: []cluster.Deployment{d}})
	}
	for path, body := range map[string]string{"/v1/node/pools": `{"Name": "gpu"}`, "/v1/quota": `{"Name": "ten"}`, "/v1/service-rules": `{"Source": "a", "Destination": "b", "Action": "deny"}`} {
		if got := w.do("PUT", path, body); got.status != 200 {
			t.Fatal(path, got.body)
		}
	}
	stop := func(job string) func() { return func() { w.do("DELETE", "/v1/job/"+job, "") } }
	nothing := func() {}
	deployment(cluster.DeploymentSuccessful)
	w.apply(&state.NodeStatus{At: 1, ID: nodeID, Status: cluster.NodeStatusDown})
	index := w.Snapshot().Job("default", "web").JobModifyIndex
	for _, c := range []struct {
		method, path, body string
		meanwhile          func()
	}{
		{"PUT", "/v1/job/web/scale", fmt.Sprintf(`{"Count": 3, "JobModifyIndex": %d, "Target": {"Group": "app"}}`, index), func() { deployment(cluster.DeploymentRunning) }},
		{"PUT", "/v1/job/web/revert", fmt.Sprintf(`{"JobVersion": 0, "EnforcePriorVersion": %d}`, w.Snapshot().Job("default", "web").Version+1), nothing},
		{"PUT", "/v1/job/web/versions/golden/tag", `{"Version": 0}`, nothing},
		{"DELETE", "/v1/job/web/versions/golden/tag", ``, nothing},
		{"PUT", "/v1/operator/autoscaling?cas=0", `{"Enabled": true}`, nothing},
		{"PUT", "/v1/operator/scheduler/configuration?cas=0", `{"SchedulerAlgorithm": "spread"}`, nothing},
		{"DELETE", "/v1/node/pool/gpu", ``, nothing},
		{"DELETE", "/v1/quota/ten", ``, nothing},
		{"DELETE", "/v1/service-rules?source=a&destination=b", ``, nothing},
		{"PUT", "/v1/job/made/dispatch", `{}`, stop("made")},
		{"PUT", "/v1/job/timed/periodic/force", ``, stop("timed")},
		{"PUT", "/v1/node/" + nodeID.String() + "/purge", ``, nothing},
		{"DELETE", "/v1/job/web?purge=true", ``, nothing},
	} {
		name := c.method + c.path
		named := func(r *http.Request) { r.Header.Set(api.HeaderRequestID, name) }
		first := w.do(c.method, c.path, c.body, named)
		c.meanwhile()
		before := w.Snapshot().Index()
		again := w.do(c.method, c.path, c.body, named)
		if first.status != 200 || again.status != 200 {
			t.Errorf("%s: %d %s, then %d %s; want 200 twice", name, first.status, first.body, again.status, again.body)
			continue
		}
		var a, b struct {
			EvalID, DispatchedJobID string
			Index, JobModifyIndex   uint64
			Updated                 bool
		}
		if json.Unmarshal([]byte(first.body), &a) != nil || json.Unmarshal([]byte(again.body), &b) != nil || a != b {
			t.Errorf("%s: %s, then %s; want the same result", name, first.body, again.body)
		}
		if changed := w.Snapshot(); changed.Job("default", "web") != nil && changed.Job("default", "web").ModifyIndex > before {
			t.Errorf("%s: the request was applied twice", name)
		}
	}
}

func TestForceRescheduleReplacesFailedAllocs(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	w.apply(&state.ReportAllocs{At: 2, Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientFailed}}})
	if _, err := w.client.EvaluateJob(context.Background(), "web", false, api.Query{}); err != nil || w.Snapshot().Alloc(alloc.ID).DesiredStatus != cluster.DesiredRun {
		t.Fatalf("without force: %v, want the allocation left alone", err)
	}
	response, err := w.client.EvaluateJob(context.Background(), "web", true, api.Query{})
	if err != nil || w.Snapshot().Eval(response.EvalID) == nil {
		t.Fatalf("with force: %+v, %v; want an evaluation", response, err)
	}
	if a := w.Snapshot().Alloc(alloc.ID); a.DesiredStatus != cluster.DesiredStop || a.Details().DesiredDescription != "rescheduled by a user" {
		t.Errorf("failed allocation = %+v, want it stopped as rescheduled by a user", a)
	}
	w.expectError("PUT", "/v1/job/none/evaluate", "", 404, "not found")
}

func TestOversizedJobSourceIsDiscarded(t *testing.T) {
	w := newUnlistenedAPI(t)
	h := newAPIHandler(Config{Core: w, MaxSource: 100})
	for _, c := range []struct {
		submission *api.JobSubmission
		kept       bool
		warning    string
	}{
		{nil, false, ""},
		{&api.JobSubmission{}, false, ""},
		{&api.JobSubmission{Source: strings.Repeat("x", 90), Variables: strings.Repeat("x", 8), VariableFlags: map[string]string{"a": "b"}}, true, ""},
		{&api.JobSubmission{Source: strings.Repeat("x", 90), Variables: strings.Repeat("x", 8), VariableFlags: map[string]string{"a": "bc"}}, false,
			"job source size of 101 B exceeds maximum of 100 B and will be discarded"},
	} {
		kept, warning := h.submission(c.submission)
		if (kept != nil) != c.kept || warning != c.warning {
			t.Errorf("%+v: %+v, %q; want kept = %v, %q", c.submission, kept, warning, c.kept, c.warning)
		}
	}
	h.MaxSource = -1
	if kept, warning := h.submission(&api.JobSubmission{Source: "x"}); kept != nil || warning == "" {
		t.Errorf("with storage disabled: %+v, %q; want nil and a warning", kept, warning)
	}
}

func TestRegistrationWithARequestIDCanBeRepeated(t *testing.T) {
	w := newTestAPI(t)
	job := w.registerVersions("web", 1).Spec()
	job.Priority++
	options := api.RegisterOptions{CheckIndex: new(w.Snapshot().Job("default", "web").JobModifyIndex), RequestID: "once"}
	for range 2 {
		if _, err := w.client.RegisterJob(t.Context(), job, options); err != nil {
			t.Fatal(err)
		}
	}
	options.RequestID = ""
	if _, err := w.client.RegisterJob(t.Context(), job, options); cluster.CodeOf(err) != cluster.CodeConflict {
		t.Errorf("without the ID: %v, want a conflict", err)
	}
}
