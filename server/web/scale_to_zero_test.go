package web

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// TestIngressRequestScalesGroupFromZero checks that it happens once, only for ingresses, and only
// if the policy and configuration allow it.
func TestIngressRequestScalesGroupFromZero(t *testing.T) {
	w := newTestAPI(t)
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: nodeID, Name: "in", Attributes: map[string]string{cluster.AttributeIngress: "1"}}})
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: otherID, Name: "out"}})
	job := func(id, source string) string {
		return strings.Replace(taggedJob(id, "default", "ingress.host="+id+".example.org"), `"Name": "web",`, `"Name": "web", "Count": 0, "Scaling": {"Min": 0, "Max": 3, "Policy":
			{"check": {"people": {"source": "`+source+`", "query": "open", "strategy": {"per-instance": {"target": 5}}}}}},`, 1)
	}
	for id, source := range map[string]string{"shop": "ingress", "other": "prometheus"} {
		if got := w.do("PUT", "/v1/jobs", `{"Job": `+job(id, source)+`}`); got.status != 200 {
			t.Fatal(got.body)
		}
	}
	reported := func() api.IdleService {
		t.Helper()
		response, err := w.asNode(nodeID).IdleServices(t.Context(), nodeID, api.Query{})
		if err != nil || len(response.Services) != 2 {
			t.Fatalf("%+v: %v, want 2 services", response, err)
		}
		if other := response.Services[0]; other.Wakes || other.Service != "other" || other.Age != route.NoBackendAge {
			t.Errorf("service without scale from zero = %+v, want Wakes unset and the lowest priority", other)
		}
		return response.Services[1]
	}
	wake := func(node cluster.ID, id string) error {
		return w.asNode(node).Wake(t.Context(), node, api.SelfWakeRequest{Namespace: "default", Job: id, Group: "web"})
	}
	count := func() int { return w.store.Snapshot().Job("default", "shop").TaskGroups[0].Count }

	if s := reported(); s.Wakes || s.Service != "shop" || s.Tags[0] != "ingress.host=shop.example.org" {
		t.Errorf("while autoscaling is disabled: %+v, want shop with Wakes unset", s)
	}
	if err := wake(nodeID, "shop"); cluster.CodeOf(err) != cluster.CodeRejected || count() != 0 {
		t.Errorf("while autoscaling is disabled: %v, want CodeRejected and count 0", err)
	}
	if got := w.do("PUT", "/v1/operator/autoscaling", `{"Enabled": true}`); got.status != 200 {
		t.Fatal(got.body)
	}
	if !reported().Wakes {
		t.Error("Wakes = false, want true")
	}
	if err := wake(otherID, "shop"); cluster.CodeOf(err) != cluster.CodeForbidden || count() != 0 {
		t.Errorf("non-ingress node: %v, want CodeForbidden and count 0", err)
	}
	if err := wake(nodeID, "other"); cluster.CodeOf(err) != cluster.CodeRejected {
		t.Errorf("group without a request policy: %v, want CodeRejected", err)
	}
	for range 2 {
		if err := wake(nodeID, "shop"); err != nil || count() != 1 {
			t.Errorf("count = %d, %v; want 1", count(), err)
		}
	}
	if events := w.store.Snapshot().ScalingEvents("default", "shop")["web"]; len(events) != 1 || !strings.Contains(events[0].Message, "a request arrived at the ingress on node in") {
		t.Errorf("got %+v, want one event about the ingress request", events)
	}
}

func TestIdleServicesOfUnchangedJobsAreLeftOut(t *testing.T) {
	w := newTestAPI(t)
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: nodeID, Name: "in", Attributes: map[string]string{cluster.AttributeIngress: "1"}}})
	var index uint64
	check := func(path, body, changed string, services, unchanged int) {
		t.Helper()
		if got := w.do("PUT", path, body); got.status != 200 {
			t.Fatal(got.body)
		}
		response, err := w.asNode(nodeID).IdleServices(t.Context(), nodeID, api.Query{Index: index, Params: map[string][]string{"changed": {changed}}})
		if err != nil || len(response.Services) != services || len(response.Unchanged) != unchanged {
			t.Fatalf("%+v: %v, want %d services and %d unchanged jobs", response, err, services, unchanged)
		}
		index = response.Index
	}
	job := func(id, host string) string { return `{"Job": ` + taggedJob(id, "default", "ingress.host="+host) + `}` }
	check("/v1/jobs", job("shop", "shop.example.org"), "true", 1, 0)
	check("/v1/jobs", job("blog", "blog.example.org"), "true", 1, 1)
	check("/v1/jobs", job("shop", "store.example.org"), "true", 1, 1)
	check("/v1/operator/autoscaling", `{"Enabled": true}`, "true", 2, 0)
	check("/v1/jobs", job("wiki", "wiki.example.org"), "", 3, 0) // as an earlier release asks
}

func TestOnlyIngressNodesGetTheUsersThatTagsName(t *testing.T) {
	w := newTestAPI(t)
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: nodeID, Name: "in", Attributes: map[string]string{cluster.AttributeIngress: "1"}}})
	w.apply(&state.RegisterNode{At: 1, Node: &cluster.Node{ID: otherID, Name: "out"}})
	var index uint64
	check := func(request, body, want string) {
		t.Helper()
		w.expect("", request, body, 200, "")
		response, err := w.asNode(nodeID).IdleServices(t.Context(), nodeID, api.Query{Index: index, Params: map[string][]string{"changed": {"true"}}})
		if err != nil || fmt.Sprint(response.Users) != want {
			t.Fatalf("%+v: %v, want the users %s", response, err, want)
		}
		index = response.Index
	}
	const prefix = "traefik.http.middlewares."
	check("PUT /v1/jobs", `{"Job": `+taggedJob("shop", "default", "ingress.host=a.test", prefix+"a.basicAuth.usersItem=staff", prefix+"b.basicauth.usersitem=password")+`}`, "[]")
	check("PUT /v1/var/nomad/jobs/shop", `{"Items": {"staff": "ann:{SHA}a\nbob:plain", "other": "cid:{SHA}c", "password": "hunter"}}`, "[{default shop staff [ann:{SHA}a]}]")
	check("PUT /v1/var/nomad/jobs/shop", `{"Items": {"staff": "ann:{SHA}b"}}`, "[{default shop staff [ann:{SHA}b]}]")
	if _, err := w.asNode(otherID).IdleServices(t.Context(), otherID, api.Query{}); cluster.CodeOf(err) != cluster.CodeForbidden {
		t.Errorf("a node without an ingress: %v, want CodeForbidden", err)
	}
	check("DELETE /v1/job/shop", "", "[]")
}
