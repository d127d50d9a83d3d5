package planner

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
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
	if due, _ := (scheduleCache{}).due(l.Snapshot(), time.Now(), nil, slog.New(slog.DiscardHandler)); len(due) != 0 {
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
	due, wake := known.due(l.Snapshot(), now, nil, log)
	if len(due) != 0 || !wake.Equal(next) || len(known) != 2 {
		t.Fatalf("before the slot: due %+v, wake %v; want none, %v", due, wake, next)
	}
	due, _ = known.due(l.Snapshot(), next, nil, log)
	if len(due) != 2 || due[0].job.ID != "broken" || due[1].Slot != next.Unix() {
		t.Fatalf("at the slot: %+v, want 2 due jobs", due)
	}
	if due, _ = known.due(l.Snapshot(), next, nil, log); len(due) != 2 {
		t.Fatalf("due before any launch = %+v, want 2", due)
	}
	l.apply(&state.LaunchJob{At: 1, Namespace: "default", ParentID: "hourly", CreateIndex: due[1].job.CreateIndex, Launches: due[1].After})
	if due, _ = known.due(l.Snapshot(), next, nil, log); len(due) != 1 {
		t.Fatalf("due after a launch = %+v, want 1", due)
	}
	l.apply(&state.DeregisterJob{At: 1, Namespace: "default", ID: "broken"})
	if due, wake = known.due(l.Snapshot(), next, nil, log); len(due) != 0 || len(known) != 1 || !wake.Equal(next.Add(time.Hour)) {
		t.Fatalf("finally: due %+v, wake %v; want none and the next hour", due, wake)
	}
}

// pastClock returns a clock that has gone back to 1970, and a function that sets it.
func pastClock(t *testing.T) (clock *hostclock.Clock, set func()) {
	wall := time.Now
	clock = hostclock.Open(hostclock.Config{Path: filepath.Join(t.TempDir(), "clock.json"), Wall: func() time.Time { return wall() }})
	clock.Reset()
	wall = func() time.Time { return time.Unix(60, 0) }
	if !clock.IsBehind() {
		t.Fatal("a clock in 1970 is trusted")
	}
	return clock, func() { wall = time.Now }
}

func TestScheduleIsUnchangedWhileTheClockIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.registerPeriodic("tick", cluster.PeriodicConfig{Enabled: true, Specs: []string{"* * * * *"}})
		p, _ := l.planner()
		p.config.Clock, _ = pastClock(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		before := l.Snapshot().Index()
		if err := p.runPeriodic(ctx); err != nil || l.Snapshot().Index() != before {
			t.Errorf("runPeriodic = %v, and wrote %d entries; want none", err, l.Snapshot().Index()-before)
		}
	})
}

func TestLeaderThatIsFarAheadOfTheOtherServersLaunchesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestState(t)
		l.registerPeriodic("tick", cluster.PeriodicConfig{Enabled: true, Specs: []string{"* * * * *"}})
		p, _ := l.planner()
		for _, lead := range []time.Duration{24 * time.Hour, time.Second} {
			p.config.ClusterTime = func() time.Time { return time.Now().Add(-lead) }
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			before := l.Snapshot().Index()
			err := p.runPeriodic(ctx)
			if cancel(); err != nil || (l.Snapshot().Index() > before) != (lead == time.Second) {
				t.Errorf("%v ahead: runPeriodic = %v, and wrote %d entries", lead, err, l.Snapshot().Index()-before)
			}
		}
	})
}

// Comparing two monotonic readings would not show that the clock was set back, and the job would wait
// for the date that the wrong clock has computed.
func TestScheduleCacheComparesWallTimes(t *testing.T) {
	l, known := newTestState(t), scheduleCache{}
	job := l.registerPeriodic("tick", cluster.PeriodicConfig{Enabled: true, Specs: []string{"@hourly"}})
	known.due(l.Snapshot(), time.Now(), nil, slog.New(slog.DiscardHandler))
	if at := known[job.Key()].computedAt; at.IsZero() || at != at.Round(0) {
		t.Errorf("computed at %v, want a time without a monotonic reading", at)
	}
}

func TestJobRegisteredWhileTheClockWasBehindMissesNoLaunch(t *testing.T) {
	l := newTestState(t)
	clock, set := pastClock(t)
	job := newJob("yearly", 1, 100)
	job.Type, job.Periodic = cluster.JobTypeBatch, &cluster.PeriodicConfig{Enabled: true, Specs: []string{"@yearly"}}
	l.apply(&state.RegisterJob{At: time.Unix(60, 0).UnixNano(), Job: job})
	set()
	due, _ := (scheduleCache{}).due(l.Snapshot(), clock.Now(), clock, slog.New(slog.DiscardHandler))
	if len(due) != 1 || due[0].Slot != 0 || due[0].Missed != 0 || due[0].After.Since != clock.Correct(time.Unix(60, 0)).UnixNano() {
		t.Errorf("due = %+v, want only a restart of the schedule", due)
	}
}
