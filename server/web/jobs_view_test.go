package web

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

func TestJobHasTheIdentityOfItsScalingPolicies(t *testing.T) {
	w := newTestAPI(t)
	w.mustDo("PUT", "/v1/jobs", `{"Job": {"ID": "web", "TaskGroups": [{"Name": "app", "Scaling": {"Min": 1, "Max": 3}, "Tasks": [
		{"Name": "a", "Driver": "raw_exec", "Config": {"command": "/bin/true"}},
		{"Name": "b", "Driver": "raw_exec", "Config": {"command": "/bin/true"}, "ScalingPolicies": [{"Type": "vertical_cpu", "Max": 900}]}]}]}}`)
	text := w.do("GET", "/v1/job/web", "").body
	var job struct {
		TaskGroups []struct {
			Scaling api.ScalingPolicy
			Tasks   []struct{ ScalingPolicies []api.ScalingPolicy }
		}
	}
	if err := json.Unmarshal([]byte(text), &job); err != nil {
		t.Fatal(err)
	}
	for _, got := range []api.ScalingPolicy{job.TaskGroups[0].Scaling, job.TaskGroups[0].Tasks[1].ScalingPolicies[0]} {
		var want api.ScalingPolicy
		if _, err := w.client.Get(t.Context(), api.ScalingPolicyRead.URL(got.ID.String()), api.Query{}, &want); err != nil ||
			!reflect.DeepEqual(got.Target, want.Target) || got.ModifyIndex != want.ModifyIndex || *got.Max != *want.Max {
			t.Errorf("got %+v, want %+v, %v", got, want, err)
		}
	}
	if versions := w.do("GET", "/v1/job/web/versions", "").body; !strings.Contains(versions, text) {
		t.Errorf("the version differs from the job: %s", versions)
	}
	again := w.do("PUT", "/v1/jobs", `{"Job": `+text+`}`)
	if again.status != 200 || strings.Contains(again.body, "unknown key") || w.Snapshot().Job("default", "web").Version != 0 {
		t.Errorf("submitting it again: %d %s, want 200, no unknown key and no new version", again.status, again.body)
	}
}
