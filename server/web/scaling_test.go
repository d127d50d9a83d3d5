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
			t.Fatalf("%s: %v, index %q", got.body, err, got.header.Get(api.HeaderIndex))
		}
		return found
	}
	for query, want := range map[string]int{"": 4, "?job=web": 2, "?job=plain": 0, "?type=horizontal": 2, "?type=vertical&job=web": 1, "?job=we": 0, "?namespace=*": 4} {
		if found := list(query); len(found) != want {
			t.Errorf("%s: %+v", query, found)
		}
	}
	if empty := w.do("GET", "/v1/scaling/policies?job=plain", "").body; strings.TrimSpace(empty) != "[]" {
		t.Errorf("none are %s", empty)
	}
	assertFields(t, "policies", string(firstElement(t, w.do("GET", "/v1/scaling/policies", "").body)), "ID Enabled Type Target CreateIndex ModifyIndex")

	group := list("?job=web&type=horizontal")[0]
	if fmt.Sprint(group.Target) != "map[Group:app Job:web Namespace:default]" || !group.Enabled {
		t.Errorf("the group's policy is %+v", group)
	}
	path := "/v1/scaling/policy/" + group.ID.String()
	got := w.do("GET", path, "")
	assertFields(t, "policy", got.body, "ID Namespace Enabled Type Target Policy Min Max CreateIndex ModifyIndex")
	if !strings.Contains(got.body, `"Min":1,"Max":5`) || !strings.Contains(got.body, `"Policy":{"cooldown":"1m"}`) {
		t.Errorf("the policy is %s", got.body)
	}
	task := list("?job=web&type=vertical_cpu")[0]
	if task.Enabled || task.Target["Task"] != "main" || task.ID == group.ID {
		t.Errorf("the task's policy is %+v", task)
	}

	submit("web", "7") // a new version keeps the policy ID
	if again := w.do("GET", path, ""); !strings.Contains(again.body, `"Max":7`) {
		t.Errorf("changed it is %s", again.body)
	}
	w.do("DELETE", "/v1/job/web", "") // stopped jobs have no policies
	if gone := w.do("GET", path, ""); gone.status != 404 || gone.body != "policy not found" {
		t.Errorf("of a stopped job there is %d %s", gone.status, gone.body)
	}
	if found := list("?job=web"); len(found) != 0 {
		t.Errorf("of a stopped job there are %+v", found)
	}
}

// firstElement returns the first element of a JSON list.
func firstElement(t *testing.T, text string) json.RawMessage {
	t.Helper()
	var list []json.RawMessage
	if err := json.Unmarshal([]byte(text), &list); err != nil || len(list) == 0 {
		t.Fatalf("%s: %v", text, err)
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
		t.Fatalf("while it is off: %s", got.body)
	}
	w.expectError("PUT", "/v1/operator/autoscaling", `{"Prometheus": "prometheus"}`, 400, "is not a valid URL")
	w.mustDo("PUT", "/v1/operator/autoscaling", `{"Enabled": true}`)
	w.expectError("PUT", "/v1/operator/autoscaling?cas=1", `{}`, 400, "it was modified concurrently")
	w.mustDo("PUT", "/v1/job/web/scale", `{"Count": 4, "Target": {"Group": "app"}}`)
	if got := w.do("PUT", "/v1/job/web/plan", `{`+text("2", "b")+`}`); !strings.Contains(got.body, "the count stays at 4, because autoscaling manages it") {
		t.Errorf("the plan says %s", got.body)
	}
	if got := w.do("PUT", "/v1/jobs", `{`+text("2", "b")+`}`); !strings.Contains(got.body, "the count stays at 4") || strings.Contains(got.body, "autoscaling is disabled") || count() != 4 {
		t.Errorf("%d instances: %s", count(), got.body)
	}
	w.mustDo("PUT", "/v1/job/web/scale", `{"Count": 3, "Target": {"Group": "app"}}`)
	w.mustDo("PUT", "/v1/job/web/revert", `{"JobVersion": 1}`)
	if now := w.Snapshot().Job("default", "web"); count() != 3 || now.TaskGroups[0].Meta["v"] != "a" {
		t.Errorf("back at version 1 there are %d instances of %v", count(), now.TaskGroups[0].Meta)
	}
	if got := w.do("PUT", "/v1/jobs", `{"ResetCounts": true, `+text("2", "b")+`}`); count() != 2 {
		t.Errorf("%d instances: %s", count(), got.body)
	}
	if looks := w.do("GET", "/v1/scaling/looks", ""); looks.status != 200 || strings.TrimSpace(looks.body) != "[]" {
		t.Errorf("nobody looks, and there is %s", looks.body)
	}
}
