package web

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

func TestScalingPolicyEndpoints(t *testing.T) {
	w := newTestAPI(t)
	submit := func(id, max string) {
		t.Helper()
		text := strings.Replace(jobText(id), `"Name": "app",`, `"Name": "app", "Scaling": {"Min": 1, "Max": `+max+`, "Policy": {"cooldown": "1m"}},`, 1)
		text = strings.Replace(text, `"Name": "main",`, `"Name": "main", "ScalingPolicies": [{"Type": "vertical_cpu", "Max": 400, "Enabled": false}],`, 1)
		if got := w.do("PUT", "/v1/jobs", `{"Job": `+text+`}`); got.status != 200 {
			t.Fatal(got.body)
		}
	}
	w.register("plain")
	submit("web", "5")
	submit("other", "9")
	list := func(query string) (found []api.ScalingPolicyStub) {
		t.Helper()
		got := w.do("GET", "/v1/scaling/policies"+query, "")
		if err := json.Unmarshal([]byte(got.body), &found); err != nil || got.header.Get(api.HeaderIndex) == "" {
			t.Fatalf("%s: %v, index %q; want JSON and an index", got.body, err, got.header.Get(api.HeaderIndex))
		}
		return found
	}
	for query, want := range map[string]int{"": 4, "?job=web": 2, "?job=plain": 0, "?type=horizontal": 2, "?type=vertical&job=web": 1, "?job=we": 0, "?namespace=*": 4} {
		if found := list(query); len(found) != want {
			t.Errorf("%s: %+v, want %d policies", query, found, want)
		}
	}
	if empty := w.do("GET", "/v1/scaling/policies?job=plain", "").body; strings.TrimSpace(empty) != "[]" {
		t.Errorf("job without policies: %s, want []", empty)
	}
	assertFields(t, "policies", string(firstElement(t, w.do("GET", "/v1/scaling/policies", "").body)), "ID Enabled Type Target CreateIndex ModifyIndex")

	group := list("?job=web&type=horizontal")[0]
	if fmt.Sprint(group.Target) != "map[Group:app Job:web Namespace:default]" || !group.Enabled {
		t.Errorf("the group's policy is %+v, want it enabled for web's group app", group)
	}
	path := "/v1/scaling/policy/" + group.ID.String()
	got := w.do("GET", path, "")
	assertFields(t, "policy", got.body, "ID Namespace Enabled Type Target Policy Min Max CreateIndex ModifyIndex")
	if !strings.Contains(got.body, `"Min":1,"Max":5`) || !strings.Contains(got.body, `"Policy":{"cooldown":"1m"}`) {
		t.Errorf("the policy is %s, want min 1, max 5 and cooldown 1m", got.body)
	}
	task := list("?job=web&type=vertical_cpu")[0]
	if task.Enabled || task.Target["Task"] != "main" || task.ID == group.ID {
		t.Errorf("the task's policy is %+v, want a separate, disabled policy for main", task)
	}

	submit("web", "7") // a new version keeps the policy ID
	if again := w.do("GET", path, ""); !strings.Contains(again.body, `"Max":7`) {
		t.Errorf("updated policy = %s, want max 7", again.body)
	}
	w.do("DELETE", "/v1/job/web", "") // stopped jobs have no policies
	if gone := w.do("GET", path, ""); gone.status != 404 || gone.body != "policy not found" {
		t.Errorf("policy of a stopped job = %d %s, want 404", gone.status, gone.body)
	}
	if found := list("?job=web"); len(found) != 0 {
		t.Errorf("policies of a stopped job = %+v, want none", found)
	}
}

// firstElement returns the first element of a JSON list.
func firstElement(t *testing.T, text string) json.RawMessage {
	t.Helper()
	var list []json.RawMessage
	if err := json.Unmarshal([]byte(text), &list); err != nil || len(list) == 0 {
		t.Fatalf("%s: %v, want a non-empty list", text, err)
	}
	return list[0]
}

// TestAutoscaledCountsArePreserved resubmits and reverts an autoscaled job.
func TestAutoscaledCountsArePreserved(t *testing.T) {
	w := newTestAPI(t)
	text := func(count, command string) string {
		policy := `{"check": {"cpu": {"query": "avg_cpu", "strategy": {"target-value": {"target": 70}}}}}`
		job := strings.Replace(jobText("web"), `"Name": "app",`, `"Name": "app", "Meta": {"v": "`+command+`"}, "Count": `+count+`, "Scaling": {"Min": 1, "Max": 5, "Policy": `+policy+`},`, 1)
		return `"Job": ` + job
	}
	count := func() int { return w.Snapshot().Job("default", "web").TaskGroups[0].Count }
	if got := w.do("PUT", "/v1/jobs", `{`+text("1", "a")+`}`); got.status != 200 || !strings.Contains(got.body, "autoscaling is disabled") {
		t.Fatalf("got %s, want the warning \"autoscaling is disabled\"", got.body)
	}
	w.expectError("PUT", "/v1/operator/autoscaling", `{"Prometheus": "prometheus"}`, 400, "is not a valid URL")
	w.mustDo("PUT", "/v1/operator/autoscaling", `{"Enabled": true}`)
	w.expectError("PUT", "/v1/operator/autoscaling?cas=1", `{}`, 400, "it was modified concurrently")
	w.mustDo("PUT", "/v1/job/web/scale", `{"Count": 4, "Target": {"Group": "app"}}`)
	if got := w.do("PUT", "/v1/job/web/plan", `{`+text("2", "b")+`}`); !strings.Contains(got.body, "the count stays at 4, because autoscaling manages it") {
		t.Errorf("plan = %s, want \"the count stays at 4\"", got.body)
	}
	if got := w.do("PUT", "/v1/jobs", `{`+text("2", "b")+`}`); !strings.Contains(got.body, "the count stays at 4") || strings.Contains(got.body, "autoscaling is disabled") || count() != 4 {
		t.Errorf("count = %d, want 4 and a warning that it stays: %s", count(), got.body)
	}
	w.mustDo("PUT", "/v1/job/web/scale", `{"Count": 3, "Target": {"Group": "app"}}`)
	w.mustDo("PUT", "/v1/job/web/revert", `{"JobVersion": 1}`)
	if now := w.Snapshot().Job("default", "web"); count() != 3 || now.TaskGroups[0].Meta["v"] != "a" {
		t.Errorf("after the revert: count %d, meta %v; want 3 and v=a", count(), now.TaskGroups[0].Meta)
	}
	if got := w.do("PUT", "/v1/jobs", `{"ResetCounts": true, `+text("2", "b")+`}`); count() != 2 {
		t.Errorf("count = %d, want 2: %s", count(), got.body)
	}
	if looks := w.do("GET", "/v1/scaling/looks", ""); looks.status != 200 || strings.TrimSpace(looks.body) != "[]" {
		t.Errorf("without an autoscaler: got %s, want []", looks.body)
	}
}
