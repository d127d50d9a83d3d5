package web

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

func TestSchedulerConfiguration(t *testing.T) {
	w := newTestAPI(t)
	const path = "/v1/operator/scheduler/configuration"
	read := func() api.SchedulerSettings {
		t.Helper()
		settings, err := w.client.SchedulerSettings(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return settings
	}
	if now := read(); now.SchedulerAlgorithm != "binpack" || now.MemoryOversubscriptionEnabled || now.ModifyIndex != 0 {
		t.Errorf("at first: %+v", now)
	}
	w.mustDo("PUT", path+"?cas=0", `{"SchedulerAlgorithm": "spread", "MemoryOversubscriptionEnabled": true, "PreemptionConfig": {"SystemSchedulerEnabled": false}}`)
	now := read()
	if now.SchedulerAlgorithm != "spread" || !now.MemoryOversubscriptionEnabled || now.ModifyIndex == 0 || now.CreateIndex != now.ModifyIndex {
		t.Errorf("changed: %+v", now)
	}
	old := now.ModifyIndex
	if updated, err := w.client.PutSchedulerSettings(t.Context(), api.SchedulerSettings{}, new(old-1)); updated || err != nil {
		t.Errorf("with an older index: updated %v, %v", updated, err)
	}
	if updated, err := w.client.PutSchedulerSettings(t.Context(), api.SchedulerSettings{}, &old); !updated || err != nil {
		t.Errorf("with its index: updated %v, %v", updated, err)
	}
	if now = read(); now.SchedulerAlgorithm != "binpack" || now.CreateIndex != old || now.ModifyIndex <= old {
		t.Errorf("changed back: %+v", now)
	}
	for body, want := range map[string]string{
		`{"SchedulerAlgorithm": "random"}`:         `expected "binpack"`,
		`{"RejectJobRegistration": true}`:          "use ACL policies to control job submission",
		`{"NodeLimitForFeasibilityChecks": 7}`:     "all nodes are always considered",
		`{"MemoryOversubscriptionEnabled": "yes"}`: "MemoryOversubscriptionEnabled",
	} {
		if got := w.do("PUT", path, body); got.status < 400 || !strings.Contains(got.body, want) {
			t.Errorf("%s: %d %s", body, got.status, got.body)
		}
	}
	if got := w.do("PUT", path+"?cas=x", `{}`); got.status != 400 {
		t.Errorf("cas=x: %d %s", got.status, got.body)
	}
}

func TestIneffectiveMemoryMaxWarnsOnce(t *testing.T) {
	w := newTestAPI(t)
	job := func(pool string) string {
		return fmt.Sprintf(`{"Job": {"ID": "web", "NodePool": %q, "TaskGroups": [{"Name": "app", "Tasks": [
			{"Name": "a", "Driver": "raw_exec", "Config": {"command": "/bin/true"}, "Resources": {"MemoryMB": 100, "MemoryMaxMB": 200}},
			{"Name": "b", "Driver": "raw_exec", "Config": {"command": "/bin/true"}, "Resources": {"MemoryMB": 100, "MemoryMaxMB": -1}}]}]}}`, pool)
	}
	const warning = "memory_max has no effect"
	if got := w.do("PUT", "/v1/jobs", job("default")); strings.Count(got.body, warning) != 1 || !strings.Contains(got.body, "set-config -memory-oversubscription=true") {
		t.Errorf("switched off: %s", got.body)
	}
	w.mustDo("PUT", "/v1/node/pool/big", `{"SchedulerConfiguration": {"MemoryOversubscriptionEnabled": true}}`)
	if got := w.do("PUT", "/v1/jobs", job("big")); strings.Contains(got.body, warning) {
		t.Errorf("switched on for the pool: %s", got.body)
	}
	w.mustDo("PUT", "/v1/operator/scheduler/configuration", `{"MemoryOversubscriptionEnabled": true}`)
	w.mustDo("PUT", "/v1/node/pool/big", `{"SchedulerConfiguration": {"MemoryOversubscriptionEnabled": false, "SchedulerAlgorithm": "spread"}}`)
	if got := w.do("PUT", "/v1/jobs", job("big")); !strings.Contains(got.body, warning) {
		t.Errorf("switched off for the pool alone: %s", got.body)
	}
	if got := w.do("GET", "/v1/node/pool/big", ""); !strings.Contains(got.body, `"SchedulerAlgorithm":"spread"`) {
		t.Errorf("the pool: %s", got.body)
	}
	if got := w.do("PUT", "/v1/node/pool/big", `{"SchedulerConfiguration": {"SchedulerAlgorithm": "x"}}`); got.status != 400 {
		t.Errorf("an algorithm that there is not: %d %s", got.status, got.body)
	}
}
