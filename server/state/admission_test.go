package state

import (
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// storeWithQuota returns a store with two nodes and a namespace "shop" that is limited to the given
// number of allocations.
func storeWithQuota(t *testing.T, instances string) *testStore {
	s := newTestStore(t)
	for n := range uint32(2) {
		node := testNode(n + 1)
		node.NodePool, node.SchedulingEligibility, node.Drivers = "default", cluster.NodeEligible, map[string]cluster.DriverState{"raw_exec": {Detected: true, Healthy: true}}
		s.mustApply(&RegisterNode{At: s.now, Node: node})
	}
	s.mustApply(&SetMeta{At: s.now, Key: "quota/small", Value: []byte(`{"Name": "small", "Limits": [{"Region": "global", "RegionLimit": {"Instances": ` + instances + `}}]}`)},
		&UpsertNamespace{At: s.now, Namespace: &cluster.Namespace{Name: "shop", Quota: "small"}})
	return s
}

func shopJob(name, kind string, count int) *cluster.Job {
	job := testJob(name)
	job.Namespace, job.Type, job.TaskGroups[0].Count = "shop", kind, count
	return job
}

// propose applies the command as a leader would, and returns the rejection message, or "".
func (s *testStore) propose(c Command) string {
	s.t.Helper()
	if err := s.tryApply(s.Snapshot().WrapForAdmission(c))[0].Err; err != nil {
		if cluster.CodeOf(err) != cluster.CodeRejected {
			s.t.Errorf("%v has the code %q, want CodeRejected", err, cluster.CodeOf(err))
		}
		return err.Error()
	}
	return ""
}

func (s *testStore) wantUsed(instances int) {
	s.t.Helper()
	if got := s.Snapshot().quotaUsage("small").Instances; got != instances {
		s.t.Errorf("%d allocations are counted, want %d", got, instances)
	}
}

func TestQuotaAppliesToAllJobChanges(t *testing.T) {
	s := storeWithQuota(t, "5")
	index := func(id string) uint64 { return s.Snapshot().Job("shop", id).JobModifyIndex }
	scale := func(id string, count int64) Command {
		return &ScaleJob{At: s.now, Namespace: "shop", ID: id, Group: "web", JobModifyIndex: index(id), Event: cluster.ScalingEvent{Count: &count}}
	}
	want := func(got, want string) {
		t.Helper()
		if got != want && (want == "" || !strings.Contains(got, want)) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	want(s.propose(&RegisterJob{At: s.now, Job: shopJob("web", "service", 3)}), "")
	want(s.propose(&RegisterJob{At: s.now, Job: shopJob("api", "service", 3)}),
		`job "api" exceeds quota "small": it requests 3 more allocations (limit 5, 3 used, 2 left): reduce its resources`)
	want(s.propose(&RegisterJob{At: s.now, Job: shopJob("api", "service", 2)}), "")
	want(s.propose(scale("web", 4)), "it requests 1 more allocation (limit 5, 5 used, 0 left)")
	want(s.propose(scale("web", 2)), "")
	want(s.propose(&DeregisterJob{At: s.now, Namespace: "shop", ID: "api"}), "")
	s.wantUsed(2)

	parent := templateJob("p")
	parent.Namespace = "shop"
	want(s.propose(&RegisterJob{At: s.now, Job: parent}), "")
	launch := func(slot int64) Command {
		return &LaunchJob{At: s.now, Namespace: "shop", ParentID: "p", CreateIndex: s.Snapshot().Job("shop", "p").CreateIndex, Job: parent.PeriodicLaunch(slot)}
	}
	want(s.propose(launch(1)), "")
	want(s.propose(launch(2)), "")
	want(s.propose(launch(3)), "")
	s.wantUsed(5)
	want(s.propose(launch(4)), `job "p/periodic-4" exceeds quota`)
	want(s.propose(&RegisterJob{At: s.now, Job: shopJob("all", "system", 1)}), "it requests 2 more allocations")

	// When the quota shrinks, existing jobs keep running and may change or shrink, but not grow.
	s.mustApply(&SetMeta{At: s.now, Key: "quota/small", Value: []byte(`{"Name": "small", "Limits": [{"RegionLimit": {"Instances": 1}}]}`)})
	changed := shopJob("web", "service", 2)
	changed.Meta = map[string]string{"release": "2"}
	want(s.propose(&RegisterJob{At: s.now, Job: changed}), "")
	want(s.propose(scale("web", 3)), "limit 1, 5 used, 0 left")
	s.mustApply(&SetMeta{At: s.now, Key: "quota/small"})
	want(s.propose(scale("web", 3)), `refers to quota "small", which does not exist`)
}

func TestCompletedBatchAllocsUseNoQuota(t *testing.T) {
	s := storeWithQuota(t, "0")
	s.propose(&RegisterJob{At: s.now, Job: shopJob("sum", "batch", 2), Eval: testEval(1, shopJob("sum", "batch", 2))})
	s.wantUsed(2)
	eval := *testEval(1, shopJob("sum", "batch", 2))
	eval.Status = cluster.EvalComplete
	result := s.mustApply(&CommitPlan{At: s.now, Seed: [16]byte{15: 1}, Plan: cluster.Plan{Namespace: "shop", JobID: "sum", CreateIndex: s.Snapshot().Job("shop", "sum").CreateIndex,
		SnapshotIndex: s.index, Eval: eval, Places: []cluster.Placement{{NodeID: id(1), TaskGroup: "web"}, {NodeID: id(2), TaskGroup: "web", Index: 1}}}})[0]
	if len(result.Plan.Dropped) > 0 || result.Plan.Stale != "" {
		t.Fatalf("got %+v, want a fully committed plan", result.Plan)
	}
	for i, left := range []int{1, 0} {
		for a := range s.Snapshot().AllocsByJob("shop", "sum") {
			if int(a.Index) == i {
				s.report(cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientComplete, TaskStates: deadTaskStates(0)})
			}
		}
		s.wantUsed(left)
	}
}

// A permanently failed job uses no quota, and needs quota again for a rerun.
func TestRerunNeedsQuota(t *testing.T) {
	s := storeWithQuota(t, "2")
	job := shopJob("sum", "batch", 1)
	s.propose(&RegisterJob{At: s.now, Job: job, Eval: testEval(1, job)})
	eval := *testEval(1, job)
	eval.Status = cluster.EvalComplete
	s.mustApply(&CommitPlan{At: s.now, Seed: [16]byte{15: 1}, Plan: cluster.Plan{Namespace: "shop", JobID: "sum", CreateIndex: s.Snapshot().Job("shop", "sum").CreateIndex,
		SnapshotIndex: s.index, Eval: eval, Places: []cluster.Placement{{NodeID: id(1), TaskGroup: "web"}}}})
	var again *StopAllocs
	for a := range s.Snapshot().AllocsByJob("shop", "sum") {
		s.report(cluster.AllocUpdate{ID: a.ID, ClientStatus: cluster.ClientFailed, TaskStates: deadTaskStates(1)})
		again = &StopAllocs{At: s.now, Stops: []cluster.Stop{{ID: a.ID}}, Evals: []cluster.Evaluation{*testEval(2, job)}}
	}
	s.wantUsed(0)
	s.propose(&RegisterJob{At: s.now, Job: shopJob("web", "service", 2)})
	if got := s.propose(again); !strings.Contains(got, "it requests 1 more allocation (limit 2, 2 used, 0 left)") {
		t.Errorf("without capacity: %q, want a quota rejection", got)
	}
	s.propose(&DeregisterJob{At: s.now, Namespace: "shop", ID: "web"})
	if got := s.propose(again); got != "" {
		t.Error(got)
	}
	s.wantUsed(1)
}
