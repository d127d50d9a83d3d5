package web

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// asNode returns an in-process client that is authenticated as the node.
func (a *testAPI) asNode(id cluster.ID) *api.Client {
	a.t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		a.handler.ServeHTTP(rw, r.WithContext(AsNode(r.Context(), id)))
	}))
	a.t.Cleanup(server.Close)
	client, err := api.New(api.Config{Address: server.URL})
	if err != nil {
		a.t.Fatal(err)
	}
	a.t.Cleanup(client.Close)
	return client
}

func TestUnknownNodesHaveNoAllocations(t *testing.T) {
	w := newTestAPI(t)
	for _, id := range []string{otherID.String(), "nope"} {
		if got := w.do("GET", "/v1/node/"+id+"/allocations", ""); got.status != 200 || got.body != "[]" {
			t.Errorf("%s: %d %s, want 200 []", id, got.status, got.body)
		}
	}
}

func TestNodeLifecycle(t *testing.T) {
	w := newTestAPI(t)
	self := w.asNode(nodeID)
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	role, err := self.RegisterSelf(ctx, newNode(nodeID, "one"))
	if err != nil || role.Status != cluster.NodeStatusReady {
		t.Fatalf("got %+v, %v; want ready", role, err)
	}
	want, err := self.OwnAllocations(ctx, nodeID, api.Query{})
	if err != nil || len(want.IDs) != 0 || want.Index == 0 {
		t.Fatalf("got %+v, %v; want an index and no allocations", want, err)
	}
	woken := make(chan *api.SelfAllocsResponse, 1)
	await := func(index uint64) {
		response, err := self.OwnAllocations(ctx, nodeID, api.Query{Index: index, Wait: time.Minute})
		if err != nil {
			t.Error(err)
		}
		woken <- response
	}
	go await(want.Index)
	w.awaitBlockedReads(1)
	alloc := w.placeAlloc("web", w.register("web").EvalID) // reports it as running, too
	first := <-woken
	if len(first.IDs) != 1 || len(first.Changed) != 1 || first.Changed[0].ID != alloc.ID || first.Changed[0].Job.ID != "web" {
		t.Fatalf("woken with %+v, want only web's allocation", first)
	}
	go await(first.Index)
	w.awaitBlockedReads(1)
	update := cluster.AllocUpdate{ID: alloc.ID, ClientStatus: cluster.ClientRunning, TaskStates: []cluster.TaskState{{Name: "main", State: cluster.TaskRunning, Restarts: 1}}}
	if err := self.Report(ctx, nodeID, []cluster.AllocUpdate{update}); err != nil {
		t.Fatal(err)
	}
	if got := w.Snapshot().Alloc(alloc.ID); got.TaskStates[0].Restarts != 1 {
		t.Errorf("the report is not in the state: %+v", got.TaskStates)
	}
	w.awaitBlockedReads(1) // the node's own report does not wake it
	if _, err := w.client.StopAllocation(ctx, alloc.ID, api.Query{}); err != nil {
		t.Fatal(err)
	}
	second := <-woken
	if len(second.Changed) != 1 || second.Changed[0].DesiredStatus != cluster.DesiredStop || second.Index <= first.Index {
		t.Errorf("woken with %+v, want the stopped allocation at a newer index", second)
	}
	quiet, err := self.OwnAllocations(ctx, nodeID, api.Query{Index: second.Index, Wait: time.Millisecond})
	if err != nil || len(quiet.Changed) != 0 || len(quiet.IDs) != 1 {
		t.Errorf("without a change: %+v, %v; want 1 ID and no changes", quiet, err)
	}
}

// TestNodeReceivesPrestagedAllocs checks that a new version's allocation waits while the old one
// should run.
func TestNodeReceivesPrestagedAllocs(t *testing.T) {
	w := newTestAPI(t)
	self := w.asNode(nodeID)
	if _, err := self.RegisterSelf(t.Context(), newNode(nodeID, "one")); err != nil {
		t.Fatal(err)
	}
	old := w.placeAlloc("web", w.register("web").EvalID)
	job := *w.Snapshot().Job("default", "web")
	job.Meta = map[string]string{"version": "next"}
	eval := job.NewEval(cluster.ID{7}, cluster.TriggerJobRegister, time.Unix(7, 0))
	w.apply(&state.RegisterJob{At: 7, Job: &job, Eval: &eval})
	stored := w.Snapshot().Job("default", "web")
	plan := cluster.Plan{Eval: *w.Snapshot().Eval(eval.ID), Namespace: "default", JobID: "web", CreateIndex: stored.CreateIndex, Version: stored.Version,
		SnapshotIndex: w.Snapshot().Index(), Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: "app", Previous: old.ID}}}
	plan.Eval.Status = cluster.EvalComplete
	if result := w.apply(&state.CommitPlan{At: 8, Seed: cluster.ID{8}, Plan: plan}); !result.Plan.IsComplete() {
		t.Fatalf("got %+v, want a fully committed plan", result.Plan)
	}
	ask := func() *api.SelfAllocsResponse {
		t.Helper()
		got, err := self.OwnAllocations(t.Context(), nodeID, api.Query{})
		if err != nil || len(got.Changed) != 2 {
			t.Fatalf("got %+v, %v; want 2 changed allocations", got, err)
		}
		return got
	}
	if got := ask(); len(got.Standby) != 1 || got.Standby[0] == old.ID {
		t.Errorf("standby = %v, want only the replacement of %s", got.Standby, old.ID)
	}
	if got := w.Snapshot().Alloc(old.ID); got.DesiredStatus != cluster.DesiredRun {
		t.Errorf("desired status of the old allocation = %s, want run", got.DesiredStatus)
	}
	w.apply(&state.ReportAllocs{At: 9, Updates: []cluster.AllocUpdate{{ID: old.ID, ClientStatus: cluster.ClientLost}}})
	if got := ask(); len(got.Standby) != 0 {
		t.Errorf("standby for a lost allocation = %v, want none", got.Standby)
	}
}

// TestIndexFromOtherEpochIsIgnored simulates a recovery from older state, after which a node's
// index is too high.
func TestIndexFromOtherEpochIsIgnored(t *testing.T) {
	w := newTestAPI(t)
	self := w.asNode(nodeID)
	if _, err := self.RegisterSelf(t.Context(), newNode(nodeID, "one")); err != nil {
		t.Fatal(err)
	}
	alloc := w.placeAlloc("web", w.register("web").EvalID)
	if _, err := w.client.StopAllocation(t.Context(), alloc.ID, api.Query{}); err != nil {
		t.Fatal(err)
	}
	now := *w.leader.Load()
	now.Epoch = cluster.NextEpoch(0, 7)
	w.leader.Store(&now)
	ask := func(epoch uint64) *api.SelfAllocsResponse {
		t.Helper()
		got, err := self.OwnAllocations(t.Context(), nodeID, api.Query{Index: 1000, Wait: time.Millisecond, Params: url.Values{"epoch": {strconv.FormatUint(epoch, 10)}}})
		if err != nil || got.Epoch != now.Epoch {
			t.Fatalf("got %+v, %v; want epoch %d", got, err, now.Epoch)
		}
		return got
	}
	if got := ask(0); len(got.Changed) != 1 || got.Changed[0].DesiredStatus != cluster.DesiredStop {
		t.Errorf("index of the previous epoch: %+v, want the stopped allocation", got)
	}
	if got := ask(now.Epoch); len(got.Changed) != 0 {
		t.Errorf("with an index of this epoch: %+v, want no changes", got)
	}
}

func TestNodeCannotActForOtherNodes(t *testing.T) {
	w := newTestAPI(t)
	other := w.asNode(otherID)
	ctx := context.Background()
	if _, err := other.RegisterSelf(ctx, newNode(nodeID, "one")); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("registering another node: %v, want CodeForbidden", err)
	}
	if err := other.Report(ctx, nodeID, nil); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("reporting for another node: %v, want CodeForbidden", err)
	}
	if _, err := other.OwnAllocations(ctx, nodeID, api.Query{}); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("reading another node's allocations: %v, want CodeForbidden", err)
	}
	var out any
	_, err := other.Put(ctx, api.SelfRegister.URL(otherID.String()), api.Query{}, api.SelfRegisterRequest{Node: newNode(nodeID, "one")}, &out)
	if cluster.CodeOf(err) != cluster.CodeInvalid {
		t.Errorf("another node in the body: %v, want CodeInvalid", err)
	}
}

// FuzzAPI sends arbitrary bodies to arbitrary paths. Nothing may panic, and only known errors may
// return 500.
func FuzzAPI(f *testing.F) {
	for _, route := range api.Routes() {
		f.Add(route.Method, route.URL("web")+"?namespace=default", []byte(`{}`))
	}
	f.Add("PUT", "/v1/jobs", []byte(`{"Job": `+jobText("web")+`}`))
	f.Add("GET", `/v1/jobs?filter=Meta.team+matches+"[a-z]"&per_page=1&next_token=x&index=1&wait=1ns`, []byte(nil))
	f.Add("GET", `/v1/allocations?filter=Job.TaskGroups.0.Name+is+empty&prefix=a&reverse=true&pretty`, []byte(nil))
	f.Add("GET", `/v1/service/web?choose=1|x`, []byte(nil))
	f.Add("PUT", "/v1/search", []byte(`{"Prefix": "a", "Context": "all"}`))
	w := newTestAPI(f)
	w.populate("web")
	w.node = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	f.Fuzz(func(t *testing.T, method, target string, body []byte) {
		ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
		defer cancel()
		r, err := http.NewRequestWithContext(ctx, method, target, bytes.NewReader(body))
		if err != nil {
			return // not a valid HTTP request
		}
		recorder := httptest.NewRecorder()
		w.handler.ServeHTTP(recorder, r)
		code := cluster.Code(recorder.Header().Get(cluster.HeaderError))
		if recorder.Code >= 500 && recorder.Code != http.StatusNotImplemented && code != cluster.CodeUnavailable {
			t.Errorf("%s %s: %d %s, want no internal error", method, target, recorder.Code, recorder.Body)
		}
		if recorder.Code == 200 && r.URL.Path != api.EventsStream.Path && recorder.Header().Get("Content-Type") == "application/json" && !json.Valid(recorder.Body.Bytes()) {
			t.Errorf("%s %s: %s is not valid JSON", method, target, recorder.Body)
		}
	})
}

func TestNodeAllocationsCanOmitOldStoppedOnes(t *testing.T) {
	w := newTestAPI(t)
	for _, job := range []string{"old", "running", "new"} {
		if alloc := w.populate(job)[0]; job != "running" {
			w.apply(reportComplete(alloc))
		}
	}
	for limit, want := range map[string]string{"": "new old running", "1": "new running", "0": "running"} {
		allocs, _, err := w.client.NodeAllocations(t.Context(), nodeID, api.Query{Params: map[string][]string{"max_stopped": {limit}}})
		var jobs []string
		for _, a := range allocs {
			jobs = append(jobs, a.JobID())
		}
		if slices.Sort(jobs); err != nil || strings.Join(jobs, " ") != want {
			t.Errorf("max_stopped=%s: %q, %v; want %q", limit, jobs, err, want)
		}
	}
}

func TestNodeHasNomadsVersionAndNetworks(t *testing.T) {
	w := newTestAPI(t)
	node := newNode(nodeID, "one")
	node.Attributes["cluster.version"], node.Attributes["nomad.version"] = "0.3.0", "2.0.6"
	w.apply(&state.RegisterNode{At: 1, Node: node})
	const network = `"CIDR":"127.0.0.1/32","IP":"127.0.0.1"`
	if got := w.do("GET", "/v1/nodes?resources=true", "").body; !strings.Contains(got, `"ClusterVersion":"0.3.0","Version":"2.0.6"`) || !strings.Contains(got, network) {
		t.Error(got)
	}
	if got := w.do("GET", api.NodeRead.URL(nodeID.String()), "").body; !strings.Contains(got, network) {
		t.Error(got)
	}
	if list, _, err := w.client.Nodes(t.Context(), api.Query{}); err != nil || list[0].Version != "0.3.0" {
		t.Errorf("the Go client: %+v, %v; want version 0.3.0", list, err)
	}
}
