package web

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// addPreemption lets a preview preempt, as the planner does.
func addPreemption(in *scheduler.Input, sn *state.Snapshot) {
	config, _ := sn.SchedulerConfig()
	in.Config.PreemptionConfig = config.PreemptionConfig
	in.Occupants = func(node cluster.ID) (all scheduler.Occupants) {
		for a := range sn.AllocsByNode(node) {
			all.Allocs = append(all.Allocs, scheduler.Occupant{Allocation: a, Priority: sn.PriorityOf(a)})
		}
		return all
	}
}

func TestNomadsDefaultSchedulerConfigurationIsAccepted(t *testing.T) {
	w := newTestAPI(t)
	if settings, err := w.client.SchedulerSettings(t.Context()); err != nil || settings.PreemptionConfig != (api.PreemptionSettings{}) {
		t.Errorf("initial settings = %+v, %v; want no preemption", settings, err)
	}
	w.mustDo("PUT", api.SchedulerWrite.Path, `{"SchedulerAlgorithm": "binpack", "MemoryOversubscriptionEnabled": false, "RejectJobRegistration": false, "PauseEvalBroker": false,
		"PreemptionConfig": {"SystemSchedulerEnabled": true, "SysBatchSchedulerEnabled": false, "BatchSchedulerEnabled": false, "ServiceSchedulerEnabled": false}}`)
	if settings, err := w.client.SchedulerSettings(t.Context()); err != nil || settings.PreemptionConfig != (api.PreemptionSettings{SystemSchedulerEnabled: true}) {
		t.Errorf("changed: %+v, %v; want only system preemption", settings, err)
	}
}

func TestPreemptionNamesOnlyReadableJobs(t *testing.T) {
	w := newTestAPI(t)
	node := newNode(nodeID, "one")
	node.Attributes[cluster.AttributePreemption] = "1"
	if err := w.Register(t.Context(), node); err != nil {
		t.Fatal(err)
	}
	victim := w.placeAlloc("lowly", w.register("lowly").EvalID)
	w.mustDo("PUT", api.SchedulerWrite.Path, `{"PreemptionConfig": {"ServiceSchedulerEnabled": true}}`)
	w.mustDo("PUT", "/v1/namespace/finance", `{"Name": "finance"}`)
	const payroll = `{"Job": {"ID": "payroll", "Namespace": "finance", "Priority": 80, "TaskGroups": [{"Name": "app", "Tasks": [
		{"Name": "a", "Driver": "raw_exec", "Config": {"command": "/bin/true"}, "Resources": {"MemoryMB": 8000}}]}]}}`
	w.mustDo("PUT", "/v1/jobs?namespace=finance", payroll)
	w.requireAuth(map[string]string{
		"both": `namespace "*" { policy = "write" }`, "finance": `namespace "finance" { policy = "write" }`, "default": `namespace "default" { policy = "write" }`,
	})
	check := func(token, method, path, body, want, hidden string) {
		t.Helper()
		got := w.doAs(HostIdentity{}, token, method, path, body).Body.String()
		if !strings.Contains(got, want) || hidden != "" && strings.Contains(got, hidden) {
			t.Errorf("%s for %q: want %s without %q in %s", path, token, want, hidden, got)
		}
	}
	check("both", "PUT", "/v1/job/payroll/plan?namespace=finance", payroll, `"PreemptedAllocs":[{"ID":"`+victim.ID.String(), "")
	check("finance", "PUT", "/v1/job/payroll/plan?namespace=finance", payroll, `"Preemptions":1`, "lowly")

	for _, key := range []cluster.JobKey{{Namespace: "finance", ID: "payroll"}, {Namespace: "default", ID: "lowly"}} {
		for eval := range w.Snapshot().EvalsByJob(key.Namespace, key.ID) {
			if !eval.Done() {
				w.apply(&state.CommitPlan{At: 9, Seed: randomSeed(), Plan: w.Preview(w.Snapshot(), w.Snapshot().Job(key.Namespace, key.ID), eval).Plan})
			}
		}
	}
	by := w.Snapshot().Alloc(victim.ID).Details().PreemptedBy
	check("both", "GET", "/v1/job/lowly/why", "", `of job \"payroll\" in namespace \"finance\" (priority 80)`, "")
	check("default", "GET", "/v1/job/lowly/why", "", "was preempted by allocation "+by.Short(), "payroll")
	check("default", "GET", "/v1/allocation/"+victim.ID.String(), "", `"PreemptedByAllocation":"`+by.String(), "payroll")
	check("default", "GET", "/v1/allocations", "", `"PreemptedByAllocation":"`+by.String(), "payroll")
	check("finance", "GET", "/v1/allocation/"+by.String()+"?namespace=finance", "", `"PreemptedAllocations":["`+victim.ID.String(), "lowly")
}
