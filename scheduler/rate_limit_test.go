package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Repeated automatic evaluations of a job are throttled, but those that users request are not.
func TestAutomaticEvaluationsAreThrottled(t *testing.T) {
	now := time.Unix(90_000, 0)
	planned := func(n int, trigger string) []*cluster.Evaluation {
		list := make([]*cluster.Evaluation, n)
		for i := range list {
			list[i] = &cluster.Evaluation{TriggeredBy: trigger, Status: cluster.EvalComplete, ModifyTime: now.Add(-time.Duration(i) * time.Second).UnixNano()}
		}
		return list
	}
	next := &cluster.Evaluation{TriggeredBy: cluster.TriggerNodeUpdate, Status: cluster.EvalPending}
	for _, c := range []struct {
		name      string
		eval      *cluster.Evaluation
		evals     []*cluster.Evaluation
		instances int
		now       time.Time
		wait      time.Duration
	}{
		{"a quiet job", next, planned(evalBurst-1, cluster.TriggerNodeUpdate), 0, now, 0},
		{"a constantly evaluated job", next, planned(evalBurst, cluster.TriggerNodeUpdate), 0, now, throttledEvalInterval},
		{"after the pause", next, planned(evalBurst, cluster.TriggerNodeUpdate), 0, now.Add(throttledEvalInterval), 0},
		{"a large job", next, planned(evalBurst, cluster.TriggerDeploymentWatcher), 1, now, 0},
		{"frequent user changes", next, planned(2*evalBurst, cluster.TriggerJobRegister), 0, now, 0},
		{"an hour later", next, planned(evalBurst, cluster.TriggerAllocFailure), 0, now.Add(time.Hour), 0},
		{"after a clock was ahead", next, planned(evalBurst, cluster.TriggerAllocFailure), 0, now.Add(-24 * time.Hour), 0},
		{"a recent user change", &cluster.Evaluation{TriggeredBy: cluster.TriggerDeploymentWatcher, JobModifyIndex: 9}, planned(2*evalBurst, cluster.TriggerDeploymentWatcher), 0, now, 0},
		{"user request", &cluster.Evaluation{TriggeredBy: cluster.TriggerJobRegister}, planned(evalBurst, cluster.TriggerNodeUpdate), 0, now, 0},
		{"user promotion", Step(&cluster.Deployment{}, &cluster.Job{}, [16]byte{}), planned(evalBurst, cluster.TriggerNodeUpdate), 0, now, 0},
	} {
		at, why := Throttle(c.eval, slices.Values(c.evals), func() int { return c.instances }, c.now)
		if wait := max(at.Sub(c.now), 0); wait != c.wait || (why != "") != (c.wait > 0) {
			t.Errorf("%s: delay = %s (%s), want %s", c.name, wait, why, c.wait)
		}
	}
}

func TestSurplus(t *testing.T) {
	job := &cluster.Job{ID: "web", Type: cluster.JobTypeService, TaskGroups: []cluster.TaskGroup{{Name: "a", Count: 2, Update: &cluster.UpdateStrategy{MaxParallel: 1}, Migrate: &cluster.MigrateStrategy{}}}}
	old := func(id byte, index int32) *cluster.Allocation {
		return &cluster.Allocation{ID: cluster.ID{id}, Job: job, TaskGroup: "a", Index: index, ClientStatus: cluster.ClientRunning}
	}
	place := func(index int32, role cluster.Role) Placement {
		return Placement{TaskGroup: "a", Index: index, Role: role}
	}
	for _, c := range []struct {
		name   string
		allocs []*cluster.Allocation
		plan   Plan
		want   string
	}{
		{"a missing allocation", []*cluster.Allocation{old(1, 0)}, Plan{Places: []Placement{place(1, 0)}}, ""},
		{"a replacement", []*cluster.Allocation{old(1, 0)}, Plan{Places: []Placement{place(0, 0)}}, ""},
		{"a third allocation of one index", []*cluster.Allocation{old(1, 0), old(2, 0)}, Plan{Places: []Placement{place(0, 0)}}, "allocation web.a[0], which is a duplicate"},
		{"a third allocation of one index, one stopping", []*cluster.Allocation{old(1, 0), old(2, 0)}, Plan{Stops: []Stop{{ID: cluster.ID{1}}}, Places: []Placement{place(0, 0)}}, ""},
		{"more than count", nil, Plan{Places: []Placement{place(2, 0)}}, "allocation web.a[2], which the job does not need"},
		{"surge above the limit", []*cluster.Allocation{old(1, 0), old(2, 1)}, Plan{Places: []Placement{place(0, cluster.RoleSurge), place(1, cluster.RoleSurge)}}, "2 allocations of group \"a\" alongside the old ones, where the limit is 1"},
	} {
		if got := Surplus(Input{Job: job, Allocs: c.allocs}, &c.plan); !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// An allocation that keeps losing its node is replaced immediately ten times per hour, and then
// after a delay. A user's request is not delayed.
func TestLostReplacementsAreThrottled(t *testing.T) {
	w := newClusterSim()
	for i := range 16 {
		w.addNode([]string{fmt.Sprintf("n%d", i)})
	}
	w.setJob("service / web count=1")
	w.schedule()
	lose := func(trigger string) Plan {
		w.runAgents()
		w.now = w.now.Add(time.Second)
		w.changeNode(w.find("web[0]").NodeName, func(n *cluster.Node) { setNode(n, "down", w.now) })
		eval := w.newEval()
		eval.TriggeredBy = trigger
		return w.plan(eval)
	}
	for i := range lostReplacementBurst {
		if plan := lose(cluster.TriggerNodeUpdate); len(plan.Places) != 1 {
			t.Fatalf("loss %d: want an immediate replacement, got\n%s", i+1, w.describe(&plan))
		}
	}
	plan := lose(cluster.TriggerNodeUpdate)
	if len(plan.Places) != 0 || len(plan.Evals) != 1 || plan.Evals[0].WaitUntil != w.now.Add(lostReplacementDelay).UnixNano() || plan.Eval.QueuedAllocations["web"] != 1 {
		t.Fatalf("want a delayed replacement, got\n%s", w.describe(&plan))
	}
	again := w.newEval()
	again.TriggeredBy = cluster.TriggerNodeUpdate
	if next := w.plan(again); !next.Empty() {
		t.Errorf("want an empty plan during the delay, got\n%s", w.describe(&next))
	}
	w.now = w.now.Add(lostReplacementDelay)
	if next := w.plan(&plan.Evals[0]); len(next.Places) != 1 {
		t.Errorf("want a replacement after the delay, got\n%s", w.describe(&next))
	}
	if plan := lose(cluster.TriggerJobRegister); len(plan.Places) != 1 {
		t.Errorf("want a registration to bypass the delay, got\n%s", w.describe(&plan))
	}
}
