package web

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// registerDB registers a job with the service "db". If run is set, it gets a healthy allocation.
func (a *testAPI) registerDB(namespace string, run bool) {
	a.t.Helper()
	if a.Snapshot().Namespace(namespace) == nil {
		a.apply(&state.UpsertNamespace{At: 1, Namespace: &cluster.Namespace{Name: namespace}})
	}
	var registered api.JobRegisterResponse
	text := strings.Replace(jobText("db"), `"Name": "web"`, `"Name": "db"`, 1)
	if _, err := a.client.Put(a.t.Context(), "/v1/jobs", api.Query{Namespace: namespace}, api.JobRegisterRequest{Job: []byte(text)}, &registered); err != nil {
		a.t.Fatal(err)
	}
	if !run {
		return
	}
	sn := a.Snapshot()
	a.apply(&state.CommitPlan{At: 5, Seed: registered.EvalID, Plan: cluster.Plan{Eval: *sn.Eval(registered.EvalID), Namespace: namespace, JobID: "db",
		CreateIndex: sn.Job(namespace, "db").CreateIndex, SnapshotIndex: sn.Index(),
		Places: []cluster.Placement{{NodeID: nodeID, TaskGroup: "app", Ports: []cluster.AllocatedPort{{Label: "http", Value: 25000}}}}}})
	for alloc := range a.Snapshot().AllocsByJob(namespace, "db") {
		a.reportRunning(alloc, 1)
	}
}

// Each step must wake the lookup, which otherwise returns no result.
func TestServiceLookupFallsBackToOneOtherNamespace(t *testing.T) {
	w := newTestAPI(t)
	alloc, self := w.populate("web")[0], w.asNode(nodeID)
	remove := func(path string) {
		if got := w.do("DELETE", "/v1/job/db"+path, ""); got.status != 200 {
			t.Fatal(got.body)
		}
	}
	var since uint64
	for _, step := range []struct {
		name     string
		change   func()
		fallback int
		readers  string
	}{
		{"no service", func() {}, 0, "[]"},
		{"one other namespace", func() { w.registerDB("infra", true) }, 1, "[]"},
		{"own job without allocations", func() { w.registerDB("default", false) }, 0, "[]"},
		{"own job stopped", func() { remove("") }, 0, "[]"},
		{"own job purged", func() { remove("?purge=true") }, 1, "[]"},
		{"two other namespaces", func() { w.registerDB("ops", false) }, 0, "[]"},
		{"one again", func() { remove("?purge=true&namespace=ops") }, 1, "[]"},
		{"authentication required", func() {
			swap, err := acl.SetEnforced(w.Snapshot(), true, 1)
			if err != nil {
				t.Fatal(err)
			}
			w.apply(&state.SwapMeta{At: 9, Swaps: []state.MetaSwap{swap}})
		}, 1, "[]"},
		{"the first token", func() { w.createFirstToken("admin") }, 0, "[]"},
		{"a policy", func() { w.bindPolicy("web", `{"namespace": {"infra": {"policy": "read"}}}`) }, 1, "[{{default web app} [infra]}]"},
		{"a policy for another namespace", func() { w.bindPolicy("web", `{"namespace": {"ops": {"policy": "read"}}}`) }, 0, "[{{default web app} [ops]}]"},
	} {
		step.change()
		got, found := lookUp(t, self, alloc.ID, since, cluster.Lookup{Kind: cluster.LookupService, Name: "db"})
		if since = got.Index; found[0] == nil || len(found[0].Services) != 0 || len(found[0].Fallback) != step.fallback {
			t.Fatalf("%s: got %+v, want %d instances of the fallback", step.name, found[0], step.fallback)
		}
		declared, err := self.DeclaredServices(t.Context(), nodeID, api.Query{})
		if err != nil || fmt.Sprint(declared.Scope.Readers) != step.readers {
			t.Fatalf("%s: DNS gets %+v, %v; want readers %s", step.name, declared.Scope, err, step.readers)
		}
		client := cluster.DNSClient{Callers: []cluster.ServiceCaller{alloc.ServiceCaller()}, Identified: true}
		if namespace := declared.Scope.NamespaceFor(client, "db", nil); (namespace == "infra") != (step.fallback > 0) {
			t.Errorf("%s: DNS uses namespace %q, want infra only with a fallback", step.name, namespace)
		}
	}
}
