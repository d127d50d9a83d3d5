package web

import (
	"context"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// plan plans the job and checks that the state is unchanged.
func (a *testAPI) plan(text string) *api.JobPlanResponse {
	a.t.Helper()
	job, err := cluster.DecodeJob([]byte(text))
	if err != nil {
		a.t.Fatal(err)
	}
	before := a.Snapshot().Index()
	response, err := a.client.PlanJob(context.Background(), job, true)
	if err != nil {
		a.t.Fatal(err)
	}
	if after := a.Snapshot().Index(); after != before || response.Index != before {
		a.t.Errorf("index after planning = %d, before = %d, in the response = %d; want all equal", after, before, response.Index)
	}
	return response
}

func TestPlanNewJob(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	response := w.plan(strings.Replace(jobText("web"), `"DynamicPorts": [`, `"DynamicPorts": [{"Label": "fixed", "Value": 8080, "To": 80}, `, 1))
	if response.JobModifyIndex != 0 || response.Diff.Type != cluster.DiffAdded || response.Diff.ID != "web" {
		t.Errorf("response = %+v, want web added at index 0", response)
	}
	// The static port fits only one of the two allocations.
	if got := response.Annotations.DesiredTGUpdates["app"]; got != (cluster.DesiredUpdates{Place: 2}) {
		t.Errorf("updates = %+v, want 2 placements", got)
	}
	if group := response.Diff.TaskGroups[0]; group.Updates["create"] != 2 || group.Tasks[0].Annotations[0] != cluster.ForcesCreate {
		t.Errorf("group is %+v, want 2 creates and ForcesCreate", group)
	}
	if failed := response.FailedTGAllocs["app"]; failed.DimensionExhausted["network: reserved port collision fixed=8080"] != 1 || len(response.CreatedEvals) != 1 {
		t.Errorf("failures are %+v, evaluations %+v; want 1 port collision and 1 evaluation", failed, response.CreatedEvals)
	}
	if len(response.Placements) != 1 {
		t.Fatalf("placements are %+v, want 1", response.Placements)
	}
	// An existing blocked evaluation is reused.
	full := strings.Replace(jobText("full"), `"Driver": "raw_exec"`, `"Driver": "none"`, 1)
	if got := w.do("PUT", "/v1/jobs", `{"Job": `+full+`}`); got.status != 200 {
		t.Fatalf("register: %s", got.body)
	}
	first := w.plan(full).CreatedEvals
	if len(first) != 1 || first[0].Status != cluster.EvalBlocked {
		t.Fatalf("evaluations are %+v, want 1 blocked", first)
	}
	w.apply(&state.UpsertEvals{At: 1, Evals: first})
	if again := w.plan(full).CreatedEvals; len(again) != 1 || again[0].ID != first[0].ID || again[0].Status != cluster.EvalBlocked {
		t.Errorf("evaluations = %+v, want the existing blocked one", again)
	}
	if p := response.Placements[0]; p.Name != "web.app[0]" || p.NodeName != "one" || p.NodeID != nodeID || p.JobVersion != 0 || p.Score <= 0 {
		t.Errorf("placement is %+v, want web.app[0] at version 0 on node one, with a score", p)
	}
	want := []api.PlanPort{
		{Type: cluster.DiffAdded, TaskGroup: "app", Label: "fixed", Value: 8080, To: 80, HostNetwork: "default", Addresses: []string{"127.0.0.1"}, Reach: cluster.ExposureHost},
		{Type: cluster.DiffAdded, TaskGroup: "app", Label: "http", HostNetwork: "default", Services: []string{"web"}, Addresses: []string{"127.0.0.1"}, Reach: cluster.ExposureHost}}
	if !reflect.DeepEqual(response.Ports, want) {
		t.Errorf("ports are %+v, want %+v", response.Ports, want)
	}
	if w.Snapshot().Job("default", "web") != nil {
		t.Error("the job was registered")
	}
}

func TestPlanChangedJob(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	same := w.plan(jobText("web"))
	old := w.Snapshot().Job("default", "web")
	if same.Diff.Type != cluster.DiffNone || same.JobModifyIndex != old.JobModifyIndex || same.Annotations.DesiredTGUpdates["app"].Ignore != 1 {
		t.Errorf("unchanged job: %+v, want no diff and 1 ignored", same)
	}
	changed := w.plan(strings.NewReplacer(`/bin/true`, `/bin/false`, `"Label": "http"`, `"Label": "admin"`, `"PortLabel": "http"`, `"PortLabel": "admin"`).Replace(jobText("web")))
	if got := changed.Annotations.DesiredTGUpdates["app"]; got != (cluster.DesiredUpdates{Place: 1, DestructiveUpdate: 1}) {
		t.Errorf("updates = %+v, want 1 placement and 1 destructive update", got)
	}
	var fields []string
	for _, f := range changed.Diff.TaskGroups[0].Tasks[0].Fields {
		fields = append(fields, f.Type, f.Name, f.Old, f.New, strings.Join(f.Annotations, ","))
	}
	if got := strings.Join(fields, " "); got != "Edited Config[command] /bin/true /bin/false forces create/destroy update" {
		t.Errorf("fields are %s, want only a destructive edit of the command", got)
	}
	if p := changed.Ports; len(p) != 2 || p[0].Type != cluster.DiffAdded || p[0].Label != "admin" || p[1].Type != cluster.DiffDeleted || p[1].Label != "http" {
		t.Errorf("ports are %+v, want admin added and http deleted", p)
	}
	if p := changed.Placements; len(p) == 0 || p[0].JobVersion != old.Version+1 {
		t.Errorf("placements are %+v, want version %d", p, old.Version+1)
	}
	stopped := w.plan(strings.Replace(jobText("web"), `"ID"`, `"Stop": true, "ID"`, 1))
	if got := stopped.Annotations.DesiredTGUpdates["app"]; got != (cluster.DesiredUpdates{Stop: 1}) || len(stopped.Ports) != 1 || stopped.Ports[0].Type != cluster.DiffDeleted {
		t.Errorf("updates %+v, ports %+v; want 1 stop and 1 deleted port", got, stopped.Ports)
	}
}

// A child job can be planned from its parent's job file, just as it can be run.
func TestPlanChangedChildJob(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	w.submit(batchText("encode", parameterized))
	response, err := w.client.DispatchJob(context.Background(), "encode", api.JobDispatchRequest{Payload: []byte("a"), Meta: map[string]string{"input": "x"}}, "once", api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	var changed struct{ Job json.RawMessage }
	if err := json.Unmarshal([]byte(batchText(response.DispatchedJobID, parameterized+`, "Priority": 70`)), &changed); err != nil {
		t.Fatal(err)
	}
	plan := w.plan(string(changed.Job))
	var fields []string
	for _, f := range plan.Diff.Fields {
		fields = append(fields, f.Type+" "+f.Name)
	}
	if got := strings.Join(fields, ", "); got != "Edited Priority, Deleted Meta[input]" || plan.Annotations.DesiredTGUpdates["app"].Place != 1 {
		t.Errorf("changes %s, annotations %+v; want Priority, Meta[input] and 1 placement", got, plan.Annotations)
	}
}

func TestPlanResponseHasNomadFields(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	text := w.do("POST", "/v1/job/web/plan", `{"Job": `+strings.Replace(jobText("web"), `"Count": 2`, `"Count": 3`, 1)+`, "Diff": true}`)
	assertFields(t, "plan", text.body, "Annotations FailedTGAllocs JobModifyIndex CreatedEvals Diff NextPeriodicLaunch Warnings Index")
	if text.header.Get(api.HeaderIndex) == "" || text.header.Get(api.HeaderKnownLeader) != "" {
		t.Errorf("headers are %v, want an index and no KnownLeader", text.header)
	}
	var response struct {
		Annotations struct {
			DesiredTGUpdates map[string]json.RawMessage
			PreemptedAllocs  []json.RawMessage
		}
		Diff json.RawMessage
	}
	if err := json.Unmarshal([]byte(text.body), &response); err != nil {
		t.Fatal(err)
	}
	assertFields(t, "updates", string(response.Annotations.DesiredTGUpdates["app"]), `Ignore Place Migrate Stop InPlaceUpdate DestructiveUpdate Canary
		Preemptions Disconnect Reconnect RescheduleNow RescheduleLater`)
	assertFields(t, "diff", string(response.Diff), "Type ID Fields Objects TaskGroups")
	var diff struct{ TaskGroups []json.RawMessage }
	if err := json.Unmarshal(response.Diff, &diff); err != nil {
		t.Fatal(err)
	}
	assertFields(t, "group", string(diff.TaskGroups[0]), "Type Name Fields Objects Tasks Updates")
	var group struct{ Fields, Tasks []json.RawMessage }
	if err := json.Unmarshal(diff.TaskGroups[0], &group); err != nil {
		t.Fatal(err)
	}
	assertFields(t, "field", string(group.Fields[0]), "Type Name Old New Annotations")
	assertFields(t, "task", string(group.Tasks[0]), "Type Name Fields Objects Annotations")
	if got := w.do("POST", "/v1/job/web/plan", `{"Job": `+jobText("web")+`}`).body; !strings.Contains(got, `"Diff":null`) {
		t.Errorf("without a diff requested: %s, want a null Diff", got)
	}
}

func TestPlanPeriodicJob(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	text := strings.Replace(jobText("web"), `"service"`, `"batch", "Periodic": {"Specs": ["0 3 * * *"]}`, 1)
	response := w.plan(text)
	if next := response.NextPeriodicLaunch; next.Before(time.Now()) || next.Hour() != 3 || response.Annotations.DesiredTGUpdates["app"].Place != 2 {
		t.Errorf("next launch %s, updates %+v; want a future 03:00 and 2 placements", next, response.Annotations.DesiredTGUpdates)
	}
	if resting := w.plan(strings.Replace(text, `"Specs"`, `"Enabled": false, "Specs"`, 1)); !resting.NextPeriodicLaunch.IsZero() {
		t.Errorf("next launch of a disabled job = %s, want none", resting.NextPeriodicLaunch)
	}
}

func TestPlanWarnsWhereRegisterFails(t *testing.T) {
	w := newTestAPI(t)
	w.populate()
	text := strings.Replace(jobText("web"), `"Driver": "raw_exec"`, `"Driver": "raw_exec", "CSIPluginConfig": {"ID": "r", "Type": "node"}`, 1)
	if response := w.plan(text); !strings.Contains(response.Warnings, "csi_plugin") {
		t.Errorf("warnings are %q, want one about csi_plugin", response.Warnings)
	}
	if got := w.do("PUT", "/v1/jobs", `{"Job": `+text+`}`); got.status != 400 {
		t.Errorf("registration: %d %s, want 400", got.status, got.body)
	}
	if got := w.do("PUT", "/v1/job/web/plan", `{"Job": {"ID": "web"}}`); got.status != 400 || !strings.Contains(got.body, "Missing job task groups") {
		t.Errorf("an invalid job: %d %s, want 400 \"Missing job task groups\"", got.status, got.body)
	}
}

func TestPlanRejectsInvalidRequests(t *testing.T) {
	w := newTestAPI(t)
	w.populate("web")
	for _, c := range []struct {
		method, path, body string
		status             int
		text               string
	}{
		{"PUT", "/v1/job/web/plan", `{}`, 400, "Job must be specified"},
		{"PUT", "/v1/job/other/plan", `{"Job": ` + jobText("web") + `}`, 400, `Job ID does not match: the path has "other", the job "web"`},
		{"PUT", "/v1/job/web/plan?namespace=nope", `{"Job": ` + jobText("web") + `}`, 404, `job "web" is in nonexistent namespace "nope"`},
		{"PUT", "/v1/job/web/plan", `{"Job": ` + strings.Replace(jobText("web"), "service", "batch", 1) + `}`, 400, `cannot update job from type "service" to "batch"`},
	} {
		if got := w.do(c.method, c.path, c.body); got.status != c.status || got.body != c.text {
			t.Errorf("%s: %d %q, want %d %q", c.path, got.status, got.body, c.status, c.text)
		}
	}
}
