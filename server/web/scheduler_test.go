package web

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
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
		t.Errorf("initial settings = %+v, want binpack without oversubscription at index 0", now)
	}
	w.mustDo("PUT", path+"?cas=0", `{"SchedulerAlgorithm": "spread", "MemoryOversubscriptionEnabled": true, "PreemptionConfig": {"SystemSchedulerEnabled": false}}`)
	now := read()
	if now.SchedulerAlgorithm != "spread" || !now.MemoryOversubscriptionEnabled || now.ModifyIndex == 0 || now.CreateIndex != now.ModifyIndex {
		t.Errorf("changed: %+v, want spread with oversubscription", now)
	}
	old := now.ModifyIndex
	if updated, err := w.client.PutSchedulerSettings(t.Context(), api.SchedulerSettings{}, new(old-1)); updated || err != nil {
		t.Errorf("with an older index: updated %v, %v; want false", updated, err)
	}
	if updated, err := w.client.PutSchedulerSettings(t.Context(), api.SchedulerSettings{}, &old); !updated || err != nil {
		t.Errorf("with the current index: updated %v, %v; want true", updated, err)
	}
	if now = read(); now.SchedulerAlgorithm != "spread" || now.MemoryOversubscriptionEnabled {
		t.Errorf("without an algorithm: %+v, want spread still, and no oversubscription", now)
	}
	w.mustDo("PUT", path, `{"SchedulerAlgorithm": "binpack"}`)
	if now = read(); now.SchedulerAlgorithm != "binpack" || now.CreateIndex != old || now.ModifyIndex <= old {
		t.Errorf("changed back: %+v, want binpack at a newer index", now)
	}
	for body, want := range map[string]string{
		`{"SchedulerAlgorithm": "random"}`:         `expected "binpack"`,
		`{"RejectJobRegistration": true}`:          "use ACL policies to control job submission",
		`{"NodeLimitForFeasibilityChecks": 7}`:     "all nodes are always considered",
		`{"MemoryOversubscriptionEnabled": "yes"}`: "MemoryOversubscriptionEnabled",
	} {
		if got := w.do("PUT", path, body); got.status < 400 || !strings.Contains(got.body, want) {
			t.Errorf("%s: %d %s, want the error %q", body, got.status, got.body, want)
		}
	}
	if got := w.do("PUT", path+"?cas=x", `{}`); got.status != 400 {
		t.Errorf("cas=x: %d %s, want 400", got.status, got.body)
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
		t.Errorf("disabled: %s, want one warning with a remedy", got.body)
	}
	w.mustDo("PUT", "/v1/node/pool/big", `{"SchedulerConfiguration": {"MemoryOversubscriptionEnabled": true}}`)
	if got := w.do("PUT", "/v1/jobs", job("big")); strings.Contains(got.body, warning) {
		t.Errorf("enabled for the pool: %s, want no warning", got.body)
	}
	w.mustDo("PUT", "/v1/operator/scheduler/configuration", `{"MemoryOversubscriptionEnabled": true}`)
	w.mustDo("PUT", "/v1/node/pool/big", `{"SchedulerConfiguration": {"MemoryOversubscriptionEnabled": false, "SchedulerAlgorithm": "spread"}}`)
	if got := w.do("PUT", "/v1/jobs", job("big")); !strings.Contains(got.body, warning) {
		t.Errorf("disabled only for the pool: %s, want a warning", got.body)
	}
	if got := w.do("GET", "/v1/node/pool/big", ""); !strings.Contains(got.body, `"SchedulerAlgorithm":"spread"`) {
		t.Errorf("the pool: %s, want spread", got.body)
	}
	if got := w.do("PUT", "/v1/node/pool/big", `{"SchedulerConfiguration": {"SchedulerAlgorithm": "x"}}`); got.status != 400 {
		t.Errorf("unknown algorithm: %d %s, want 400", got.status, got.body)
	}
}

func TestCheckIndexZeroMatchesTheBootstrapConfiguration(t *testing.T) {
	w := newTestAPI(t)
	spread, _ := w.Snapshot().PutSchedulerConfig(cluster.SchedulerConfig{SchedulerAlgorithm: cluster.AlgorithmSpread})
	if _, err := w.Apply(t.Context(), &state.SwapMeta{Swaps: []state.MetaSwap{{Key: metakey.Cluster, New: []byte("{}")}, spread}}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []bool{true, false} {
		if updated, err := w.client.PutSchedulerSettings(t.Context(), api.SchedulerSettings{PauseEvalBroker: true}, new(uint64(0))); updated != want || err != nil {
			t.Errorf("updated %v, %v; want %v", updated, err, want)
		}
	}
}
