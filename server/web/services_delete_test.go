package web

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// populateService runs the job "web" on a node that can deregister services, and returns the
// allocation and the ID of its registration.
func (a *testAPI) populateService() (*cluster.Allocation, string) {
	alloc, node := a.populate("web")[0], newNode(nodeID, "one")
	node.Attributes[cluster.AttributeDeregister] = "1"
	a.apply(&state.RegisterNode{At: 1, Node: node})
	return alloc, cluster.Registrations(alloc, node)[0].ID
}

func TestDeletedServiceReturnsWithTheNextJobVersion(t *testing.T) {
	w := newTestAPI(t)
	alloc, id := w.populateService()
	want := func(when string, registered bool) {
		t.Helper()
		list, _, err := w.client.Service(t.Context(), "web", api.Query{})
		if err != nil || (len(list) == 1) != registered {
			t.Errorf("%s: the API has %+v, %v; want registered = %v", when, list, err, registered)
		}
		var sent cluster.Allocation // as the node receives it
		if text, err := json.Marshal(w.Snapshot().Alloc(alloc.ID)); err != nil || json.Unmarshal(text, &sent) != nil {
			t.Fatalf("JSON round trip of %s: %v", text, err)
		}
		if got := cluster.Endpoints(&sent, w.Snapshot().Node(nodeID), 1); len(got) != 1 || got[0].Passing != registered {
			t.Errorf("%s: the node gossips %+v, want 1 endpoint with Passing = %v", when, got, registered)
		}
	}
	for _, path := range []string{"unknown", id + "x", id + "?namespace=other"} {
		if got := w.do("DELETE", "/v1/service/web/"+path, ""); got.status != http.StatusNotFound {
			t.Errorf("%s: %d %s, want 404", path, got.status, got.body)
		}
	}
	want("before", true)
	if err := w.client.DeleteService(t.Context(), "web", id, api.Query{}); err != nil {
		t.Fatal(err)
	}
	if w.Snapshot().Alloc(alloc.ID).AllocModifyIndex == alloc.AllocModifyIndex {
		t.Error("the node is not notified")
	}
	w.reportRunning(alloc, 0)
	w.reportRunning(alloc, 1)
	want("after the deletion", false)
	if all, _, err := w.client.ServiceInstances(t.Context(), "web", api.Query{}); err != nil || len(all) != 1 || all[0].Reason != cluster.AbsentDeleted {
		t.Errorf("the instances are %+v, %v; want 1, marked deleted", all, err)
	}
	if err := w.client.DeleteService(t.Context(), "web", id, api.Query{}); cluster.CodeOf(err) != cluster.CodeNotFound {
		t.Errorf("a second deletion: %v, want CodeNotFound", err)
	}

	var updated api.JobRegisterResponse
	if _, err := w.client.Put(t.Context(), "/v1/jobs", api.Query{}, api.JobRegisterRequest{Job: []byte(strings.Replace(jobText("web"), "blue", "green", 1))}, &updated); err != nil {
		t.Fatal(err)
	}
	sn := w.Snapshot()
	w.apply(&state.CommitPlan{At: 8, Plan: cluster.Plan{Eval: *sn.Eval(updated.EvalID), Namespace: "default", JobID: "web", CreateIndex: alloc.Job.CreateIndex,
		Version: 1, SnapshotIndex: sn.Index(), Updates: []cluster.Update{{ID: alloc.ID}}}})
	want("after an in-place update", true)
}

func TestDeleteServiceNeedsACapability(t *testing.T) {
	for rules, want := range map[string]int{
		`namespace "default" { policy = "read" }`:                                http.StatusForbidden,
		`namespace "other" { policy = "write" }`:                                 http.StatusForbidden,
		`namespace "default" { capabilities = ["submit-job"] }`:                  http.StatusOK,
		`namespace "default" { capabilities = ["delete-service-registration"] }`: http.StatusOK,
		`{"namespace": {"default": {"job": {"web": {"policy": "write"}}}}}`:      http.StatusOK,
		`{"namespace": {"default": {"job": {"api": {"policy": "write"}}}}}`:      http.StatusForbidden,
	} {
		w := newTestAPI(t)
		_, id := w.populateService()
		policy, err := acl.PutPolicy(w.Snapshot(), &cluster.ACLPolicy{Name: "p", Rules: rules})
		if err != nil {
			t.Fatal(err)
		}
		swaps, err := acl.PutToken(w.Snapshot(), acl.TokenRecord{ACLToken: cluster.ACLToken{AccessorID: "a", Policies: []string{"p"}}}, "secret")
		if err != nil {
			t.Fatal(err)
		}
		w.apply(&state.SwapMeta{At: 8, Swaps: append(swaps, policy)})
		if got := w.doAs(bob, "secret", "DELETE", "/v1/service/web/"+id, ""); got.Code != want {
			t.Errorf("%s: %d %s, want %d", rules, got.Code, got.Body, want)
		}
	}
}

func TestDeleteServiceWaitsForUpgrades(t *testing.T) {
	w := newTestAPI(t)
	id := cluster.Registrations(w.populate("web")[0], newNode(nodeID, "one"))[0].ID
	if got := w.do("DELETE", "/v1/service/web/"+id, ""); got.status != http.StatusBadRequest || !strings.Contains(got.body, "upgrade the node") {
		t.Errorf("on an older node: %d %s, want 400 \"upgrade the node\"", got.status, got.body)
	}
	if got := state.Needs(&state.DeregisterService{}); got <= state.KindEventCauses {
		t.Errorf("older servers would be sent the command: it needs %v", got)
	}
	c := w.handler.(*apiHandler).Config
	c.Core = mixedVersionBackend{w}
	w.handler = NewHandler(c)
	got := w.doAs(root, "", "PUT", "/v1/acl/policy/p", `{"Rules": "namespace \"default\" { capabilities = [\"delete-service-registration\"] }"}`)
	if !strings.Contains(got.Body.String(), "all servers must know the capability") {
		t.Errorf("policy with an older server: %d %s, want an upgrade error", got.Code, got.Body)
	}
}
