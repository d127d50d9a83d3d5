package web

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestServiceRuleEndpoints(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	put := func(action, source, destination string) string {
		t.Helper()
		warnings, err := w.client.PutServiceRule(t.Context(), cluster.ServiceRule{Namespace: "default", Source: source, Destination: destination, Action: action})
		if err != nil {
			t.Fatal(err)
		}
		return warnings
	}
	self := w.asNode(alloc.NodeID)
	first, err := self.FollowServiceRules(t.Context(), alloc.NodeID, api.Query{})
	if err != nil || len(first.Rules) != 0 || first.Index == 0 {
		t.Fatalf("without rules: %+v, %v; want an index and an empty list", first, err)
	}
	woken := make(chan *api.SelfServiceRulesResponse, 1)
	go func() {
		response, _ := self.FollowServiceRules(t.Context(), alloc.NodeID, api.Query{Index: first.Index, Wait: time.Minute})
		woken <- response
	}()
	if got := put("deny", "nobody", "nothing"); !strings.Contains(got, `no service "nobody" is currently registered`) {
		t.Errorf("unknown service: %q, want a warning", got)
	}
	if response := <-woken; response == nil || len(response.Rules) != 1 || response.Rules[0].SourceNamespace != "default" {
		t.Errorf("watching node got %+v, want 1 rule from the default namespace", response)
	}
	put("allow", "nobody", "db")
	if got := put("deny", "*", "db"); !strings.Contains(got, "the LAN can still connect") || !strings.Contains(got, "nobody may still call db") {
		t.Errorf("a rule with exceptions: %q, want warnings about the LAN and the allowed caller", got)
	}
	rules, _, err := w.client.ServiceRules(t.Context(), api.Query{})
	if err != nil || len(rules) != 3 {
		t.Errorf("the rules: %+v, %v; want 3", rules, err)
	}
	for _, r := range rules {
		if err := w.client.DeleteServiceRule(t.Context(), r); err != nil {
			t.Error(err)
		}
		if err := w.client.DeleteServiceRule(t.Context(), r); cluster.CodeOf(err) != cluster.CodeNotFound {
			t.Errorf("deleting a missing rule: %v, want CodeNotFound", err)
		}
	}
	w.mustDo("PUT", "/v1/namespace/old", `{"Name": "old"}`)
	if _, err := w.client.PutServiceRule(t.Context(), cluster.ServiceRule{Namespace: "old", Source: "*", Destination: "*", Action: "deny"}); err != nil {
		t.Fatal(err)
	}
	w.mustDo("DELETE", "/v1/namespace/old", "")
	if rules, err := w.Snapshot().ServiceRules(); err != nil || len(rules) != 0 {
		t.Errorf("rules of a deleted namespace = %+v, %v; want none", rules, err)
	}
	for body, want := range map[string]string{
		`{"Source": "web", "Destination": "db"}`:                                              "expected allow or deny",
		`{"Source": "a.b", "Destination": "db", "Action": "deny"}`:                            "invalid service name",
		`{"Source": "web", "Destination": "", "Action": "deny"}`:                              "invalid service name",
		`{"Source": "web", "SourceNamespace": "gone", "Destination": "db", "Action": "deny"}`: "nonexistent namespace",
		`{"Source": "web", "Namespace": "other", "Destination": "db", "Action": "deny"}`:      "use the same",
	} {
		if got := w.do("PUT", "/v1/service-rules", body); got.status < 400 || !strings.Contains(got.body, want) {
			t.Errorf("%s: %d %s, want the error %q", body, got.status, got.body, want)
		}
	}
}

func TestOnlyUpstreamChangesWakeRuleWatchers(t *testing.T) {
	w := newTestAPI(t)
	alloc := w.populate("web")[0]
	if _, err := w.client.PutServiceRule(t.Context(), cluster.ServiceRule{Namespace: "default", Source: "*", Destination: "db", Action: "deny"}); err != nil {
		t.Fatal(err)
	}
	self := w.asNode(alloc.NodeID)
	first, err := self.FollowServiceRules(t.Context(), alloc.NodeID, api.Query{})
	if err != nil {
		t.Fatal(err)
	}
	w.populate("other")
	same, err := self.FollowServiceRules(t.Context(), alloc.NodeID, api.Query{Index: first.Index, Wait: 50 * time.Millisecond})
	if err != nil || same.Index != first.Index {
		t.Errorf("job without upstreams: index %d after %d, %v; want no change", same.Index, first.Index, err)
	}
	woken := make(chan *api.SelfServiceRulesResponse, 1)
	go func() {
		response, _ := self.FollowServiceRules(t.Context(), alloc.NodeID, api.Query{Index: first.Index, Wait: time.Minute})
		woken <- response
	}()
	w.mustDo("PUT", "/v1/jobs", `{"Job": {"ID": "caller", "TaskGroups": [{"Name": "g", "Networks": [{"Mode": "bridge"}], "Tasks": [{"Name": "t", "Driver": "raw_exec", "Config": {"command": "x"}}],
		"Services": [{"Name": "caller", "PortLabel": "9000", "Connect": {"SidecarService": {"Proxy": {"Upstreams": [{"DestinationName": "db", "LocalBindPort": 5432}]}}}}]}]}}`)
	if response := <-woken; response == nil || len(response.Upstreams) != 1 || response.Index <= first.Index {
		t.Errorf("job with an upstream: %+v, want 1 upstream at a newer index", response)
	}
}
