package planner

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// A scheduler bug must not flood the nodes with allocations.
func TestPlanWithSurplusPlacementsIsRejected(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	l.register(newJob("web", 1, 100))
	p, log := l.planner()
	p.scheduleFn = func(in scheduler.Input) cluster.Plan {
		plan := scheduler.Schedule(in)
		plan.Places = append(plan.Places, plan.Places[0], plan.Places[0])
		return plan
	}
	for eval := range l.Snapshot().PendingEvals() {
		if err := p.planOne(t.Context(), eval.ID, &blockedEvals{}); err != nil {
			t.Fatal(err)
		}
		if got := l.Snapshot().Eval(eval.ID); got.Status != cluster.EvalFailed || !strings.Contains(got.StatusDescription, "plan rejected, which is a bug: it places allocation web.app[0], which is a duplicate") {
			t.Errorf("the evaluation is %s: %s, want failed because of the duplicate", got.Status, got.StatusDescription)
		}
	}
	if n := l.Snapshot().AllocCount(); n != 0 || !strings.Contains(log.String(), "level=ERROR") {
		t.Errorf("got %d allocations were placed; the log has %s, want none and an error", n, log)
	}
}

// A job that is evaluated constantly is throttled, with an explanation. A user's change is not.
func TestFrequentEvalsAreThrottled(t *testing.T) {
	l := newTestState(t)
	job := newJob("web", 1, 100)
	l.apply(&state.RegisterJob{At: time.Now().UnixNano(), Job: job})
	ask := func(trigger, status string) cluster.ID {
		eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), trigger, time.Now())
		eval.Status = status
		l.apply(&state.UpsertEvals{At: time.Now().UnixNano(), Evals: []cluster.Evaluation{eval}})
		return eval.ID
	}
	for range 100 {
		ask(cluster.TriggerNodeUpdate, cluster.EvalComplete)
	}
	own, persons := ask(cluster.TriggerNodeUpdate, cluster.EvalPending), ask(cluster.TriggerJobRegister, cluster.EvalPending)
	p, _ := l.planner()
	for range 2 { // the explanation is written only once
		sn, now := l.Snapshot(), time.Now()
		due, next := p.dueEvals(sn, &blockedEvals{}, now)
		due, next, err := p.throttleEvals(t.Context(), sn, due, next, now)
		if err != nil || len(due) != 1 || due[0].ID != persons || next.Before(now.Add(20*time.Second)) {
			t.Fatalf("due = %v, next at %s, %v; want only the user's evaluation, and a delay of at least 20s", slices.Collect(slices.Values(due)), next, err)
		}
	}
	if got := l.Snapshot().Eval(own); got.Status != cluster.EvalPending || !strings.Contains(got.StatusDescription, "evaluated automatically 100 times within an hour") {
		t.Errorf("evaluation is %s: %s, want pending and throttled", got.Status, got.StatusDescription)
	}
}

func TestJobsInOneRoundAreThrottledSeparately(t *testing.T) {
	l := newTestState(t)
	for name, completed := range map[string]int{"flapping": 100, "stable": 0} {
		job := newJob(name, 1, 100)
		l.apply(&state.RegisterJob{At: time.Now().UnixNano(), Job: job})
		for i := range completed + 2 {
			eval := job.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerNodeUpdate, time.Now())
			if i < completed {
				eval.Status = cluster.EvalComplete
			}
			l.apply(&state.UpsertEvals{At: time.Now().UnixNano(), Evals: []cluster.Evaluation{eval}})
		}
	}
	p, _ := l.planner()
	snapshot, now := l.Snapshot(), time.Now()
	due, next := p.dueEvals(snapshot, &blockedEvals{}, now)
	due, _, err := p.throttleEvals(t.Context(), snapshot, due, next, now)
	var jobs []string
	for _, eval := range due {
		jobs = append(jobs, eval.JobID)
	}
	if want := []string{"stable", "stable"}; err != nil || !slices.Equal(jobs, want) {
		t.Errorf("evaluations of %q are due, with error %v; want those of %q", jobs, err, want)
	}
}
