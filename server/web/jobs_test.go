package web

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// assertFields checks that the JSON object has all the space-separated fields.
func assertFields(t *testing.T, what, text, fields string) {
	t.Helper()
	var object map[string]json.RawMessage
	if err := json.Unmarshal([]byte(text), &object); err != nil {
		t.Errorf("%s is %.200s: %v", what, text, err)
		return
	}
	for _, field := range strings.Fields(fields) {
		if _, ok := object[field]; !ok {
			t.Errorf("%s lacks %s: %s", what, field, text)
		}
	}
}

// firstOf returns the first object of a JSON list.
func firstOf(t *testing.T, list string) string {
	t.Helper()
	var objects []json.RawMessage
	if err := json.Unmarshal([]byte(list), &objects); err != nil || len(objects) == 0 {
		t.Fatalf("list is %.200s: %v, want a non-empty list", list, err)
	}
	return string(objects[0])
}

func TestReadResponsesHaveNomadFields(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	get := func(path string) string { return w.do("GET", path, "").body }

	assertFields(t, "job stub", firstOf(t, get("/v1/jobs?meta=true")), `ID ParentID Name Namespace Datacenters NodePool Multiregion Type Priority
		Periodic ParameterizedJob Stop Status StatusDescription JobSummary CreateIndex ModifyIndex JobModifyIndex SubmitTime Meta`)
	summary := get("/v1/job/web/summary")
	assertFields(t, "summary", summary, "JobID Namespace Summary Children CreateIndex ModifyIndex")
	var counts struct{ Summary map[string]json.RawMessage }
	if err := json.Unmarshal([]byte(summary), &counts); err != nil {
		t.Fatal(err)
	}
	assertFields(t, "group summary", string(counts.Summary["app"]), "Queued Complete Failed Running Starting Lost Unknown")
	assertFields(t, "job", get("/v1/job/web"), `ID Name Namespace Region Type Priority Datacenters NodePool Meta Constraints Spreads Update TaskGroups
		Stop Status StatusDescription Stable Version SubmitTime CreateIndex ModifyIndex JobModifyIndex`)
	assertFields(t, "versions", get("/v1/job/web/versions"), "Versions Diffs Index LastContact KnownLeader NextToken")

	const stub = `ID EvalID Name Namespace NodeID NodeName JobID JobType JobVersion TaskGroup DesiredStatus DesiredDescription ClientStatus
		ClientDescription DesiredTransition TaskStates DeploymentStatus FollowupEvalID NextAllocation RescheduleTracker PreemptedAllocations
		PreemptedByAllocation CreateIndex ModifyIndex CreateTime ModifyTime`
	for _, path := range []string{"/v1/allocations", "/v1/job/web/allocations", "/v1/evaluation/" + alloc.EvalID.String() + "/allocations",
		"/v1/deployment/allocations/" + alloc.DeploymentID.String()} {
		assertFields(t, path, firstOf(t, get(path)), stub)
	}
	// An allocation omits empty fields.
	const full = `ID Namespace EvalID Name NodeID NodeName JobID Job TaskGroup AllocatedResources DesiredStatus ClientStatus
		Resources SharedResources TaskResources Metrics NetworkStatus DesiredTransition TaskStates DeploymentID CreateIndex ModifyIndex AllocModifyIndex CreateTime ModifyTime`
	assertFields(t, "allocation", get("/v1/allocation/"+alloc.ID.String()), full)
	assertFields(t, "allocation of a node", firstOf(t, get("/v1/node/"+nodeID.String()+"/allocations")), full)
	// So does an evaluation.
	const eval = "ID Namespace Priority Type TriggeredBy JobID JobModifyIndex Status CreateIndex ModifyIndex CreateTime ModifyTime"
	assertFields(t, "evaluation", get("/v1/evaluation/"+alloc.EvalID.String()), eval)
	assertFields(t, "evaluation of a job", firstOf(t, get("/v1/job/web/evaluations")), eval)

	const deployment = `ID Namespace JobID JobVersion JobModifyIndex JobSpecModifyIndex JobCreateIndex IsMultiregion TaskGroups Status
		StatusDescription EvalPriority CreateIndex ModifyIndex CreateTime ModifyTime`
	assertFields(t, "deployment", get("/v1/deployment/"+alloc.DeploymentID.String()), deployment)
	assertFields(t, "newest deployment", get("/v1/job/web/deployment"), deployment)
	assertFields(t, "deployment in a list", firstOf(t, get("/v1/deployments")), deployment)
	var groups struct{ TaskGroups map[string]json.RawMessage }
	if err := json.Unmarshal([]byte(get("/v1/job/web/deployment")), &groups); err != nil {
		t.Fatal(err)
	}
	assertFields(t, "deployment's group", string(groups.TaskGroups["app"]), `AutoRevert AutoPromote ProgressDeadline RequireProgressBy Promoted
		PlacedCanaries DesiredCanaries DesiredTotal PlacedAllocs HealthyAllocs UnhealthyAllocs`)

	assertFields(t, "node stub", firstOf(t, get("/v1/nodes?resources=true&os=true")), `Address ID Attributes Datacenter Name NodePool NodeClass Version Drain
		SchedulingEligibility Status StatusDescription Drivers HostVolumes NodeResources ReservedResources LastDrain CreateIndex ModifyIndex`)
	assertFields(t, "node", get("/v1/node/"+nodeID.String()), `ID SecretID Datacenter Name CgroupParent HTTPAddr TLSEnabled Attributes NodeResources
		ReservedResources Links Meta NodeClass NodePool ComputedClass Drain DrainStrategy SchedulingEligibility Status StatusDescription
		StatusUpdatedAt Events Drivers CSIControllerPlugins CSINodePlugins HostVolumes HostNetworks LastDrain NodeMaxAllocs
		LastMissedHeartbeatIndex LastAllocUpdateIndex CreateIndex ModifyIndex`)
	assertFields(t, "namespace", get("/v1/namespace/default"), `Name Description Quota Capabilities NodePoolConfiguration VaultConfiguration
		ConsulConfiguration Meta RequiredExtraClaims OptionalExtraClaims CreateIndex ModifyIndex`)
	assertFields(t, "services", firstOf(t, get("/v1/services")), "Namespace Services")
	for _, path := range []string{"/v1/service/web", "/v1/job/web/services", "/v1/allocation/" + alloc.ID.String() + "/services"} {
		assertFields(t, path, firstOf(t, get(path)), "ID ServiceName Namespace NodeID Datacenter JobID AllocID Tags Address Port CreateIndex ModifyIndex")
	}
	assertFields(t, "members", get("/v1/agent/members"), "ServerName ServerRegion ServerDC Members")
	assertFields(t, "self", get("/v1/agent/self"), "config member stats")
	assertFields(t, "metrics", get("/v1/metrics"), "Timestamp Gauges Points Counters Samples")
}

func TestWriteResponsesHaveNomadFields(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	const meta = " Index LastContact KnownLeader NextToken"
	for _, c := range []struct{ method, path, body, fields string }{
		{"PUT", "/v1/jobs", `{"Job": ` + jobText("web") + `}`, "EvalID EvalCreateIndex JobModifyIndex Warnings" + meta},
		{"POST", "/v1/job/web", `{"Job": ` + jobText("web") + `}`, "EvalID EvalCreateIndex JobModifyIndex Warnings" + meta},
		{"PUT", "/v1/job/web/evaluate", ``, "EvalID EvalCreateIndex JobModifyIndex Warnings" + meta},
		{"PUT", "/v1/allocation/" + alloc.ID.String() + "/stop", ``, "EvalID" + meta},
		{"PUT", "/v1/node/" + nodeID.String() + "/eligibility", `{"Eligibility": "ineligible"}`, "EvalIDs EvalCreateIndex NodeModifyIndex" + meta},
		{"DELETE", "/v1/job/web", ``, "EvalID EvalCreateIndex JobModifyIndex VolumeEvalID VolumeEvalIndex" + meta},
		{"DELETE", "/v1/job/unknown", ``, "EvalID EvalCreateIndex JobModifyIndex VolumeEvalID VolumeEvalIndex" + meta},
	} {
		before := w.Snapshot().Index()
		got := w.do(c.method, c.path, c.body)
		if got.status != 200 {
			t.Errorf("%s %s: %d %s, want 200", c.method, c.path, got.status, got.body)
			continue
		}
		assertFields(t, c.method+" "+c.path, got.body, c.fields)
		var index struct{ Index uint64 }
		if err := json.Unmarshal([]byte(got.body), &index); err != nil || index.Index < before || got.header.Get(api.HeaderIndex) != formatIndex(index.Index) {
			t.Errorf("%s %s: index %d, header %q, %v; want equal indexes of at least %d", c.method, c.path, index.Index, got.header.Get(api.HeaderIndex), err, before)
		}
	}
	if a := w.Snapshot().Alloc(alloc.ID); a.DesiredStatus != cluster.DesiredStop {
		t.Errorf("desired status = %s, want stop", a.DesiredStatus)
	}
	if n := w.Snapshot().Node(nodeID); n.SchedulingEligibility != cluster.NodeIneligible {
		t.Errorf("the node is %s, want ineligible", n.SchedulingEligibility)
	}
}

func TestUnchangedJobStillCreatesEval(t *testing.T) {
	w := newTestAPI(t)
	before := w.register("web")
	after := w.register("web")
	if after.EvalID.IsZero() || after.EvalID == before.EvalID {
		t.Errorf("evaluations %s and %s, want a new one", before.EvalID, after.EvalID)
	}
	if after.JobModifyIndex != before.JobModifyIndex || w.Snapshot().Job("default", "web").Version != 0 {
		t.Errorf("an unchanged job became version %d", w.Snapshot().Job("default", "web").Version)
	}
	if eval := w.Snapshot().Eval(after.EvalID); eval.TriggeredBy != cluster.TriggerJobRegister || eval.Status != cluster.EvalPending || eval.Priority != 50 {
		t.Errorf("evaluation is %+v, want a pending job-register at priority 50", eval)
	}
}

func TestRelatedEvals(t *testing.T) {
	w := newTestAPI(t)
	w.register("web")
	outsider := w.register("web").EvalID
	line := []cluster.Evaluation{
		{ID: cluster.ID{1}, BlockedEval: cluster.ID{2}},
		{ID: cluster.ID{2}, PreviousEval: cluster.ID{1}},
		{ID: cluster.ID{3}, PreviousEval: cluster.ID{2}},
	}
	for i := range line {
		line[i].Namespace, line[i].JobID, line[i].Status = "default", "web", cluster.EvalComplete
	}
	w.apply(&state.UpsertEvals{At: 1, Evals: line})
	for i := range line {
		var eval struct{ RelatedEvals []*cluster.Evaluation }
		got := w.do("GET", "/v1/evaluation/"+line[i].ID.String()+"?related=true", "")
		if err := json.Unmarshal([]byte(got.body), &eval); err != nil || len(eval.RelatedEvals) != 2 || strings.Contains(got.body, outsider.String()) {
			t.Errorf("evaluation %d: %s, %v; want only the 2 related evaluations", i, got.body, err)
		}
	}
	if got := w.do("GET", "/v1/evaluation/"+outsider.String()+"?related=true", ""); strings.Contains(got.body, "RelatedEvals") {
		t.Errorf("an unrelated evaluation has RelatedEvals: %s", got.body)
	}
}

func TestJobNamespacePrecedence(t *testing.T) {
	for _, c := range []struct{ query, body, job, want string }{
		{"", "", "", "default"},
		{"", "", "three", "three"},
		{"", "two", "three", "two"},
		{"one", "two", "three", "one"},
		{"one", "", "", "one"},
	} {
		w := newTestAPI(t)
		for _, name := range []string{"one", "two", "three"} {
			if err := w.client.WriteNamespace(context.Background(), cluster.Namespace{Name: name}); err != nil {
				t.Fatal(err)
			}
		}
		got := w.do("PUT", "/v1/jobs?namespace="+c.query, `{"Namespace": "`+c.body+`", "Job": {"Namespace": "`+c.job+`", `+jobText("web")[1:]+`}`)
		if got.status != 200 || w.Snapshot().Job(c.want, "web") == nil {
			t.Errorf("%+v: %d %s, want 200 and the job in %s", c, got.status, got.body, c.want)
		}
	}
}

// TestJobNamespaceIsUsedForAuthorization omits the namespace parameter, as Nomad clients may.
func TestJobNamespaceIsUsedForAuthorization(t *testing.T) {
	w := newACLTestAPI(t, map[string]string{"secret": `namespace "shop" { policy = "write" }`, "blind": `namespace "shop" { capabilities = ["list-jobs"] }`})
	for _, name := range []string{"shop", "other"} {
		if got := w.doAs(root, "", "PUT", "/v1/namespace/"+name, `{"Name": "`+name+`"}`); got.Code != 200 {
			t.Fatal(got.Body)
		}
	}
	for _, path := range []string{"/v1/jobs", "/v1/job/web", "/v1/job/web/plan", "/v1/validate/job"} {
		for namespace, want := range map[string]int{"shop": 200, "other": 403} {
			if path == "/v1/validate/job" {
				want = 200 // validation reveals nothing about a namespace
			}
			if got := w.doAs(HostIdentity{}, "secret", "PUT", path, `{"Job": {"Namespace": "`+namespace+`", `+jobText("web")[1:]+`}`); got.Code != want {
				t.Errorf("%s in %s: %d %s, want %d", path, namespace, got.Code, got.Body, want)
			}
		}
		if got := w.doAs(HostIdentity{}, "blind", "PUT", path, `{"Job": {"Namespace": "shop", `+jobText("web")[1:]+`}`); got.Code != 403 {
			t.Errorf("%s without the capability: %d %s, want 403", path, got.Code, got.Body)
		}
	}
	for token, want := range map[string]int{"secret": 200, "blind": 403} {
		if got := w.doAs(HostIdentity{}, token, "PUT", "/v1/jobs/parse", `{"JobHCL": "job \"web\" {}"}`); got.Code != want {
			t.Errorf("parse with %s: %d %s, want %d", token, got.Code, got.Body, want)
		}
	}
}

func TestJobRegionPrecedence(t *testing.T) {
	w := newTestAPI(t)
	for region, want := range map[string]int{"global": 200, "": 200, "mars": 400} {
		if got := w.do("PUT", "/v1/jobs", `{"Region": "`+region+`", "Job": `+jobText("web")+`}`); got.status != want {
			t.Errorf("body's region %q: %d %s, want %d", region, got.status, got.body, want)
		}
		if got := w.do("PUT", "/v1/jobs", `{"Job": {"Region": "`+region+`", `+jobText("web")[1:]+`}`); got.status != want {
			t.Errorf("job's region %q: %d %s, want %d", region, got.status, got.body, want)
		}
	}
	if got := w.do("PUT", "/v1/jobs", `{"Region": "global", "Job": {"Region": "mars", `+jobText("web")[1:]+`}`); got.status != 200 {
		t.Errorf("got %d %s, want 200: the body's region overrides the job's", got.status, got.body)
	}
}

func TestWildcardNamespaceLists(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	if err := w.client.WriteNamespace(context.Background(), cluster.Namespace{Name: "team"}); err != nil {
		t.Fatal(err)
	}
	if got := w.do("PUT", "/v1/jobs?namespace=team", `{"Job": `+jobText("web")+`}`); got.status != 200 {
		t.Fatal(got.body)
	}
	for namespace, want := range map[string]int{"": 1, "default": 1, "team": 1, "*": 2} {
		jobs, _, err := w.client.Jobs(context.Background(), api.Query{Namespace: namespace})
		if err != nil || len(jobs) != want {
			t.Errorf("%q has %d jobs, want %d, %v", namespace, len(jobs), want, err)
		}
		evals, _, err := w.client.Evaluations(context.Background(), api.Query{Namespace: namespace})
		if err != nil || len(evals) != want {
			t.Errorf("%q has %d evaluations, want %d, %v", namespace, len(evals), want, err)
		}
	}
	if _, err := w.client.DeregisterJob(context.Background(), "web", false, api.Query{Namespace: "team"}); err != nil {
		t.Fatal(err)
	}
	if w.Snapshot().Job("default", "web").Stop || !w.Snapshot().Job("team", "web").Stop {
		t.Error("the wrong namespace's job was stopped")
	}
}

func TestJobIDsMayHaveSlashes(t *testing.T) {
	w := newTestAPI(t)
	if got := w.do("PUT", "/v1/job/team%2Fweb", `{"Job": `+jobText("team/web")+`}`); got.status != 200 {
		t.Fatal(got.body)
	}
	for _, read := range []func() error{
		func() error { _, _, err := w.client.Job(context.Background(), "team/web", api.Query{}); return err },
		func() error {
			_, _, err := w.client.JobSummary(context.Background(), "team/web", api.Query{})
			return err
		},
		func() error {
			evals, _, err := w.client.JobEvaluations(context.Background(), "team/web", api.Query{})
			if len(evals) != 1 {
				t.Errorf("got %d evaluations, want 1", len(evals))
			}
			return err
		},
	} {
		if err := read(); err != nil {
			t.Error(err)
		}
	}
}

// Path escaping shows where a job ID ends, even if it ends like a route.
func TestJobIDsMayEndLikeRoutes(t *testing.T) {
	w := newTestAPI(t)
	ctx := context.Background()
	for _, id := range []string{"team/web/plan", "a/allocations", "a/versions/b/tag", "a/versions/x", "b/scale", "plan"} {
		job, err := cluster.DecodeJob([]byte(jobText(id)))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.client.RegisterJob(ctx, job, api.RegisterOptions{}); err != nil {
			t.Fatal(err)
		}
		if got, _, err := w.client.Job(ctx, id, api.Query{}); err != nil || got.ID != id {
			t.Errorf("read %s: %v", id, err)
		}
		if tag, err := w.client.TagJob(ctx, id, "a/tag", api.JobTagRequest{Latest: true}, api.Query{}); err != nil || tag.Name != "a/tag" {
			t.Errorf("tag %s: %v", id, err)
		}
		if list, _, err := w.client.JobVersions(ctx, id, api.Query{}); err != nil || len(list) != 1 || list[0].VersionTag == nil {
			t.Errorf("versions of %s: %v", id, err)
		}
		if _, err := w.client.DeregisterJob(ctx, id, false, api.Query{}); err != nil || !w.Snapshot().Job("default", id).Stop {
			t.Errorf("stop %s: %v", id, err)
		}
	}
	if got := w.do("GET", "/v1/job/team/web/plan/summary", ""); got.status != 200 {
		t.Errorf("without escapes: %d %s, want 200", got.status, got.body)
	}
}

func TestPurgeChecksModifyIndex(t *testing.T) {
	w := newTestAPI(t)
	ctx := context.Background()
	w.populate("web")
	seen := w.Snapshot().Job("default", "web").JobModifyIndex
	if _, err := w.client.DeregisterJob(ctx, "web", false, api.Query{}); err != nil {
		t.Fatal(err)
	}
	_, err := w.client.PurgeJob(ctx, "web", seen, api.Query{})
	if cluster.CodeOf(err) != cluster.CodeConflict || !strings.Contains(err.Error(), "review it and try again") || w.Snapshot().Job("default", "web") == nil {
		t.Errorf("purge with a stale index: %v, want CodeConflict and the job kept", err)
	}
	// A change between the server's check and the commit also conflicts.
	now := w.Snapshot().Job("default", "web").JobModifyIndex
	if _, err := w.Apply(ctx, &state.DeregisterJob{At: 1, Namespace: "default", ID: "web", Purge: true, JobModifyIndex: seen}); cluster.CodeOf(err) != cluster.CodeConflict {
		t.Errorf("apply with a stale index: %v, want CodeConflict", err)
	}
	if _, err := w.client.PurgeJob(ctx, "web", now, api.Query{}); err != nil || w.Snapshot().Job("default", "web") != nil {
		t.Errorf("purge with the current index: %v, want the job removed", err)
	}
	if got := w.do("DELETE", "/v1/job/web?job_modify_index=new", ""); got.status != 400 {
		t.Errorf("invalid index: %d %s, want 400", got.status, got.body)
	}
}

func TestRetriedRegistrationIsIdempotent(t *testing.T) {
	w := newTestAPI(t)
	name := func(r *http.Request) { r.Header.Set(api.HeaderRequestID, "once") }
	one := w.do("PUT", "/v1/jobs", `{"Job": `+jobText("web")+`}`, name)
	two := w.do("PUT", "/v1/jobs", `{"Job": `+jobText("web")+`}`, name)
	if one.status != 200 || one.body != two.body {
		t.Errorf("a repeated request got a different response: %s, then %s", one.body, two.body)
	}
}

func TestPreserveCounts(t *testing.T) {
	w := newTestAPI(t)
	w.register("web")
	scaled := strings.Replace(jobText("web"), `"Count": 2`, `"Count": 7`, 1)
	if got := w.do("PUT", "/v1/jobs", `{"PreserveCounts": true, "Job": `+scaled+`}`); got.status != 200 {
		t.Fatal(got.body)
	}
	if count := w.Snapshot().Job("default", "web").TaskGroups[0].Count; count != 2 {
		t.Errorf("count is %d, want 2", count)
	}
}

func TestPreservedCountsAreValidAndCurrent(t *testing.T) {
	w := newTestAPI(t)
	bounded := func(limit string) string {
		return `{"PreserveCounts": true, "Job": ` + strings.Replace(jobText("web"), `"Count": 2,`, `"Count": 1, "Scaling": {"Min": 1, "Max": `+limit+`},`, 1) + `}`
	}
	scale := func(count int64) {
		job := w.Snapshot().Job("default", "web")
		w.apply(&state.ScaleJob{At: 1, Namespace: "default", ID: "web", Group: "app", JobModifyIndex: job.JobModifyIndex, Event: cluster.ScalingEvent{Count: &count}})
	}
	if got := w.do("PUT", "/v1/jobs", bounded("9")); got.status != 200 || w.Snapshot().Job("default", "web").TaskGroups[0].Count != 1 {
		t.Fatalf("a new job: %s, want 200 and count 1", got.body)
	}
	scale(7)
	w.expectError("PUT", "/v1/jobs", bounded("5"), 400, "preserve counts or resources of version 1: invalid job: 1 problem:")
	meanwhile := int64(8)
	w.beforeApply = func(state.Command) {
		if count := meanwhile; count > 0 {
			meanwhile = 0
			scale(count)
		}
	}
	if got := w.do("PUT", "/v1/jobs", bounded("10")); got.status != 200 {
		t.Fatal(got.body)
	}
	if job := w.Snapshot().Job("default", "web"); job.TaskGroups[0].Count != 8 || *job.TaskGroups[0].Scaling.Max != 10 || job.Version != 3 {
		t.Errorf("version %d has the count %d, want version 3 with count 8 and max 10", job.Version, job.TaskGroups[0].Count)
	}
	meanwhile = 9
	job := w.Snapshot().Job("default", "web")
	enforced := strings.Replace(bounded("11"), `{`, fmt.Sprintf(`{"EnforceIndex": true, "JobModifyIndex": %d, `, job.JobModifyIndex), 1)
	if got := w.do("PUT", "/v1/jobs", enforced); got.status != 400 || !strings.Contains(got.body, "job exists with conflicting job modify index") {
		t.Errorf("concurrent change: %+v, want 400 about the modify index", got)
	}
}

func TestPreserveResources(t *testing.T) {
	w := newTestAPI(t)
	sized := func(cpu string) string {
		return strings.Replace(jobText("web"), `"Name": "main"`, `"Name": "main", "Resources": {"CPU": `+cpu+`}`, 1)
	}
	for _, body := range []string{`{"Job": ` + sized("300") + `}`, `{"PreserveResources": true, "Job": ` + strings.Replace(sized("50"), `"Count": 2`, `"Count": 7`, 1) + `}`} {
		if got := w.do("PUT", "/v1/jobs", body); got.status != 200 {
			t.Fatal(got.body)
		}
	}
	if g := w.Snapshot().Job("default", "web").TaskGroups[0]; g.Count != 7 || g.Tasks[0].Resources.CPU != 300 {
		t.Errorf("count is %d, cpu %d; want 7, 300", g.Count, g.Tasks[0].Resources.CPU)
	}
}

func TestJobSourceIsStored(t *testing.T) {
	w := newTestAPI(t)
	got := w.do("PUT", "/v1/jobs", `{"Job": `+jobText("web")+`, "Submission": {"Source": "job \"web\" {}", "Format": "hcl2", "VariableFlags": {"a": "b"}}}`)
	if got.status != 200 {
		t.Fatal(got.body)
	}
	source, _, err := w.client.JobSubmission(context.Background(), "web", 0, api.Query{})
	if err != nil || source.Source != `job "web" {}` || source.VariableFlags["a"] != "b" || source.JobID != "web" || source.JobModifyIndex == 0 {
		t.Errorf("got %+v, %v; want web's source and variable flags", source, err)
	}
}

func TestValidateListsProblems(t *testing.T) {
	w := newTestAPI(t)
	for _, c := range []struct {
		body string
		want string // "" for a valid job
	}{
		{jobText("web"), ""},
		{`{"ID": "a b"}`, "Job ID contains a space"},
		{`{"ID": "web", "Namespace": "nope", ` + jobText("web")[1:], `job "web" is in nonexistent namespace "nope"`},
		{`{"ID": "web", "TaskGroups": 3}`, "group: expected a list"},
	} {
		got := w.do("PUT", "/v1/validate/job", `{"Job": `+c.body+`}`)
		var response api.JobValidateResponse
		if err := json.Unmarshal([]byte(got.body), &response); err != nil || got.status != 200 {
			t.Errorf("%s: %d %s, want 200", c.body, got.status, got.body)
			continue
		}
		assertFields(t, "validation", got.body, "DriverConfigValidated ValidationErrors Error Warnings")
		all := strings.Join(response.ValidationErrors, "\n")
		if c.want == "" && (all != "" || response.Error != "") || !strings.Contains(all, c.want) {
			t.Errorf("%s: %s, want errors %q", c.body, got.body, c.want)
		}
	}
}

// Validation and parsing accept unsupported settings with a warning. Registration fails if the job
// requires them.
func TestUnsupportedSettingsWarnOrFail(t *testing.T) {
	w := newTestAPI(t)
	with := func(more string) string { return strings.Replace(jobText("web"), `{`, `{`+more+`, `, 1) }
	const refused = `multiregion: the \"multiregion\" block is not supported yet`
	const warned = `all_at_once: \"all_at_once\" is not supported yet`
	for _, c := range []struct {
		verb, body, want string
		status           int
	}{
		{"/v1/jobs", `{"Job": ` + with(`"Multiregion": {"Regions": [{"Name": "x"}]}`) + `}`, `multiregion: the "multiregion" block is not supported yet`, 400},
		{"/v1/validate/job", `{"Job": ` + with(`"Multiregion": {"Regions": [{"Name": "x"}]}, "AllAtOnce": true`) + `}`, `"ValidationErrors":null,"Error":"","Warnings":"` + refused, 200},
		{"/v1/job/web/plan", `{"Job": ` + with(`"Multiregion": {"Regions": [{"Name": "x"}]}`) + `}`, `"Warnings":"` + refused, 200},
		{"/v1/validate/job", `{"Job": ` + with(`"AllAtOnce": true`) + `}`, `"Warnings":"` + warned, 200},
		{"/v1/validate/job", `{"Job": ` + with(`"Multiregion": {"Regions": [{"Name": "x"}]}, "AllAtOnce": true`) + `}`, `\n` + cluster.RefusalNote + `\n` + warned, 200},
		{"/v1/jobs", `{"Job": ` + with(`"AllAtOnce": true`) + `}`, `"Warnings":"` + warned, 200},
	} {
		if got := w.do("PUT", c.verb, c.body); got.status != c.status || !strings.Contains(got.body, c.want) {
			t.Errorf("%s %s: %d %s, want %d %q", c.verb, c.body, got.status, got.body, c.status, c.want)
		}
	}
}

func TestUnknownJobKeysWarn(t *testing.T) {
	w := newTestAPI(t)
	body := `{"Job": ` + strings.Replace(jobText("web"), `{`, `{"Prioriti": 60, `, 1) + `}`
	const want = `"Warnings":"unknown key \"Prioriti\" has no effect; did you mean \"Priority\"?`
	for _, path := range []string{"/v1/validate/job", "/v1/job/web/plan", "/v1/jobs"} {
		if got := w.do("PUT", path, body); got.status != 200 || !strings.Contains(got.body, want) {
			t.Errorf("%s: %d %s, want 200 %q", path, got.status, got.body, want)
		}
	}
}

func TestParseJob(t *testing.T) {
	w := newTestAPI(t)
	job, err := w.client.ParseJob(context.Background(), api.JobParseRequest{JobHCL: `
variable "count" { default = 1 }
job "web" {
  group "app" {
    count = var.count
    task "main" {
      driver = "raw_exec"
      config { command = "/bin/true" }
    }
  }
}`, Variables: "count = 3"})
	if err != nil || job.ID != "web" || job.TaskGroups[0].Count != 3 {
		t.Errorf("got %+v, %v; want web with count 3", job, err)
	}
	for want, canonicalize := range map[string]bool{`{"ID":"x","Name":"x"}`: false, `"Priority":50`: true} {
		body := fmt.Sprintf(`{"JobHCL": "job \"x\" {}", "Canonicalize": %v}`, canonicalize)
		if got := w.do("PUT", "/v1/jobs/parse", body); got.status != 200 || !strings.Contains(got.body, want) {
			t.Errorf("canonicalize %v: %d %s, want 200 %q", canonicalize, got.status, got.body, want)
		}
	}
	_, err = w.client.ParseJob(context.Background(), api.JobParseRequest{JobHCL: `job "web" { meta { x = file("/etc/passwd") } }`})
	if cluster.CodeOf(err) != cluster.CodeInvalid || strings.Contains(err.Error(), "root:") {
		t.Errorf("reading a server file: %v, want CodeInvalid without its content", err)
	}
}

func TestSearchFindsByPrefix(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web", "api")[0]
	found, err := w.client.Search(context.Background(), api.SearchRequest{Prefix: alloc.ID.Short()}, api.Query{})
	if err != nil || len(found.Matches["allocs"]) != 1 || found.Matches["allocs"][0] != alloc.ID.String() || len(found.Matches["jobs"]) != 0 {
		t.Errorf("got %+v, %v; want only the allocation", found, err)
	}
	for range 21 {
		w.register("many-" + strings.Repeat("x", int(w.Snapshot().Index())%100))
	}
	found, err = w.client.Search(context.Background(), api.SearchRequest{Prefix: "many", Context: "jobs"}, api.Query{})
	if err != nil || len(found.Matches["jobs"]) != 20 || !found.Truncations["jobs"] {
		t.Errorf("got %+v, %v; want 20 jobs, truncated", found, err)
	}
}
