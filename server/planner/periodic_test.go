package planner

import (
	"log/slog"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// registerPeriodic registers a periodic batch job.
func (l *testState) registerPeriodic(id string, periodic cluster.PeriodicConfig) *cluster.Job {
	l.t.Helper()
	job := newJob(id, 1, 100)
	job.Type, job.Periodic = cluster.JobTypeBatch, &periodic
	l.apply(&state.RegisterJob{At: time.Now().UnixNano(), Job: job})
	return l.Snapshot().Job("default", id)
}

// launch force-launches the job for the slot, without updating its launch history.
func (l *testState) launch(job *cluster.Job, slot int64) cluster.Evaluation {
	l.t.Helper()
	launch := job.PeriodicLaunch(slot)
	eval := launch.NewEval(cluster.IDFrom(randomSeed(), 0), cluster.TriggerPeriodicJob, time.Now())
	result := l.apply(&state.LaunchJob{At: time.Now().UnixNano(), Namespace: "default", ParentID: job.ID, CreateIndex: job.CreateIndex, Job: launch, Eval: &eval})
	return *l.Snapshot().Eval(result.EvalID)
}

// A disabled schedule is not parsed, so it may be invalid.
func TestDisabledScheduleIsNotParsed(t *testing.T) {
	l := newTestState(t)
	l.registerPeriodic("none", cluster.PeriodicConfig{})
	l.registerPeriodic("wrong", cluster.PeriodicConfig{Specs: []string{"30-10 * * * *"}, TimeZone: "Nowhere"})
	l.registerPeriodic("always", cluster.PeriodicConfig{Specs: []string{"* * * * * * *"}})
	if due, _ := (scheduleCache{}).due(l.Snapshot(), time.Now(), slog.New(slog.DiscardHandler)); len(due) != 0 {
		t.Errorf("due = %+v, want none", due)
	}
}

// A stopped launch is unfinished until its tasks have exited.
func TestStoppedLaunchOverlapsUntilTasksExit(t *testing.T) {
	l := newTestState(t)
	l.readyNode()
	job := l.registerPeriodic("nightly", cluster.PeriodicConfig{Enabled: true, Specs: []string{"@daily"}, ProhibitOverlap: true})
	if hasActiveLaunch(l.Snapshot(), job) {
		t.Error("hasActiveLaunch = true without a launch")
	}
	eval := l.launch(job, 86400)
	alloc := l.place(eval.JobID, eval)
	l.apply(&state.DeregisterJob{At: 1, Namespace: "default", ID: eval.JobID})
	l.apply(&state.StopAllocs{At: 1, Stops: []cluster.Stop{{ID: alloc.ID}}})
	if launch := l.Snapshot().Job("default", eval.JobID); launch.Status != cluster.JobStatusDead || !hasActiveLaunch(l.Snapshot(), job) {
		t.Errorf("launch with stopping tasks is %s, want dead but still active", launch.Status)
	}
	l.apply(&state.ReportAllocs{At: 2, Updates: []cluster.AllocUpdate{{ID: alloc.ID, ClientStatus: cluster.ClientComplete}}})
	if hasActiveLaunch(l.Snapshot(), job) {
		t.Error("hasActiveLaunch = true after the tasks exited")
	}
}

// Disabled, stopped and parameterized jobs are never due.
func TestOnlyEnabledPeriodicJobsAreDue(t *testing.T) {
	l := newTestState(t)
	for _, id := range []string{"hourly", "broken", "stopped"} {
		l.registerPeriodic(id, cluster.PeriodicConfig{Enabled: true, Specs: []string{"@hourly"}})
	}
	l.registerPeriodic("resting", cluster.PeriodicConfig{Specs: []string{"@hourly"}})
	template := newJob("template", 1, 100)
	template.Type, template.Periodic, template.ParameterizedJob = cluster.JobTypeBatch, &cluster.PeriodicConfig{Enabled: true, Specs: []string{"@hourly"}}, &cluster.ParameterizedJobConfig{}
	l.apply(&state.RegisterJob{At: 1, Job: template})
	l.apply(&state.DeregisterJob{At: 1, Namespace: "default", ID: "stopped"})
	known, log := scheduleCache{}, slog.New(slog.DiscardHandler)
	now := time.Now()
	next := now.Truncate(time.Hour).Add(time.Hour)
	due, wake := known.due(l.Snapshot(), now, log)
	if len(due) != 0 || !wake.Equal(next) || len(known) != 2 {
		t.Fatalf("before the slot: due %+v, wake %v; want none, %v", due, wake, next)
	}
	due, _ = known.due(l.Snapshot(), next, log)
	if len(due) != 2 || due[0].job.ID != "broken" || due[1].Slot != next.Unix() {
		t.Fatalf("at the slot: %+v, want 2 due jobs", due)
	}
	if due, _ = known.due(l.Snapshot(), next, log); len(due) != 2 {
		t.Fatalf("due before any launch = %+v, want 2", due)
	}
	l.apply(&state.LaunchJob{At: 1, Namespace: "default", ParentID: "hourly", CreateIndex: due[1].job.CreateIndex, Launches: due[1].After})
	if due, _ = known.due(l.Snapshot(), next, log); len(due) != 1 {
		t.Fatalf("due after a launch = %+v, want 1", due)
	}
	l.apply(&state.DeregisterJob{At: 1, Namespace: "default", ID: "broken"})
	if due, wake = known.due(l.Snapshot(), next, log); len(due) != 0 || len(known) != 1 || !wake.Equal(next.Add(time.Hour)) {
		t.Fatalf("finally: due %+v, wake %v; want none and the next hour", due, wake)
	}
}
