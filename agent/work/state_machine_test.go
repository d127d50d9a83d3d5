package work

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

const second = int64(time.Second)

func TestDecideRestart(t *testing.T) {
	fail := cluster.RestartPolicy{Attempts: 2, Interval: 10 * time.Second, Delay: 4 * time.Second, Mode: cluster.RestartModeFail}
	slow := fail
	slow.Mode = cluster.RestartModeDelay
	never := fail
	never.Attempts = 0
	for _, c := range []struct {
		name   string
		policy cluster.RestartPolicy
		window restartWindow
		o      attemptOutcome
		now    int64
		jitter float64
		want   restartDecision
	}{
		{"first failure", fail, restartWindow{Start: 100}, attemptOutcome{}, 200, 0, restartDecision{Action: restartAgain, Delay: 4 * time.Second, Window: restartWindow{100, 1}}},
		{"jitter", fail, restartWindow{Start: 100}, attemptOutcome{}, 200, 1, restartDecision{Action: restartAgain, Delay: 5 * time.Second, Window: restartWindow{100, 1}}},
		{"second failure", fail, restartWindow{100, 1}, attemptOutcome{}, 200, 0, restartDecision{Action: restartAgain, Delay: 4 * time.Second, Window: restartWindow{100, 2}}},
		{"attempts exhausted", fail, restartWindow{100, 2}, attemptOutcome{}, 200, 0, restartDecision{Action: restartFail, Window: restartWindow{100, 3}}},
		{"attempts exhausted, new interval", fail, restartWindow{100, 2}, attemptOutcome{}, 100 + 10*second, 0, restartDecision{Action: restartAgain, Delay: 4 * time.Second, Window: restartWindow{100 + 10*second, 1}}},
		{"never started", fail, restartWindow{}, attemptOutcome{}, 200, 0, restartDecision{Action: restartAgain, Delay: 4 * time.Second, Window: restartWindow{200, 1}}},
		{"delay mode", slow, restartWindow{second, 2}, attemptOutcome{}, 3 * second, 1, restartDecision{Action: restartAgain, Delay: 8 * time.Second, Window: restartWindow{second, 3}}},
		{"a service that succeeds", fail, restartWindow{100, 0}, attemptOutcome{Success: true}, 200, 0, restartDecision{Action: restartAgain, Delay: 4 * time.Second, Window: restartWindow{100, 1}}},
		{"a batch task that succeeds", fail, restartWindow{100, 2}, attemptOutcome{Success: true, Batch: true}, 200, 0, restartDecision{Action: restartNone, Window: restartWindow{100, 2}}},
		{"a batch task that fails", fail, restartWindow{100, 0}, attemptOutcome{Batch: true}, 200, 0, restartDecision{Action: restartAgain, Delay: 4 * time.Second, Window: restartWindow{100, 1}}},
		{"hopeless", slow, restartWindow{}, attemptOutcome{Unrecoverable: true}, 200, 0, restartDecision{Action: restartFail}},
		{"no restarts", never, restartWindow{100, 0}, attemptOutcome{}, 200, 0, restartDecision{Action: restartFail, Window: restartWindow{100, 0}}},
		{"no restarts, a service that succeeds", never, restartWindow{100, 0}, attemptOutcome{Success: true}, 200, 0, restartDecision{Action: restartFail, Window: restartWindow{100, 0}}},
		{"no restarts, a batch task that succeeds", never, restartWindow{100, 0}, attemptOutcome{Success: true, Batch: true}, 200, 0, restartDecision{Action: restartNone, Window: restartWindow{100, 0}}},
	} {
		got := decideRestart(c.policy, c.window, c.o, 0, c.now, c.jitter)
		if (got.Reason == "") != (got.Action == restartNone) {
			t.Errorf("%s: reason %q, want a reason unless the action is restartNone", c.name, got.Reason)
		}
		got.Reason = ""
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestNextStep(t *testing.T) {
	const now = 1000 * second
	ms := func(n int64) int64 { return now + n*int64(time.Millisecond) }
	running := taskRecord{Stage: stageRunning, Attempt: 1, Oldest: 1, TaskState: cluster.TaskState{State: cluster.TaskRunning}}
	with := func(t taskRecord, edit func(*taskRecord)) taskRecord { edit(&t); return t }
	ending := func(reason stopReason, signal, kill int64) taskRecord {
		return with(running, func(t *taskRecord) { t.Shutdown = taskShutdown{Why: reason, SignalAt: signal, KillAt: kill} })
	}
	dead := func(failed bool) taskRecord {
		return taskRecord{TaskState: cluster.TaskState{State: cluster.TaskDead, Failed: failed}}
	}
	watching, acting := pendingOp{Watching: true}, pendingOp{Acting: true}
	both := pendingOp{Watching: true, Acting: true}
	starting := taskRecord{Stage: stageStarting, Attempt: 1, Oldest: 1}
	ended := taskRecord{Stage: stageExited, Attempt: 1, Oldest: 1}
	for _, c := range []struct {
		name    string
		want    desiredState
		tasks   []taskRecord
		flights []pendingOp
		unsaved bool
		step    step
	}{
		{"new", desiredState{}, []taskRecord{{}}, nil, false, step{Action: actNewAttempt}},
		{"new, stop requested", desiredState{Stop: true}, []taskRecord{{}}, nil, false, step{Action: actFinish}},
		{"new, blocked", desiredState{Blocked: true}, []taskRecord{{}}, nil, false, step{}},
		{"new, journal unwritable", desiredState{}, []taskRecord{{}}, nil, true, step{}},
		{"waits for its restart", desiredState{}, []taskRecord{{Due: ms(5)}}, nil, false, step{Until: ms(5)}},
		{"the restart is due", desiredState{}, []taskRecord{{Due: ms(0)}}, nil, false, step{Action: actNewAttempt}},
		{"start journaled", desiredState{}, []taskRecord{starting}, nil, false, step{Action: actStart}},
		{"being started", desiredState{}, []taskRecord{starting}, []pendingOp{acting}, false, step{}},
		{"starting, stop requested", desiredState{Stop: true}, []taskRecord{starting}, []pendingOp{acting}, false, step{Action: actAbort}},
		{"starting, abort requested", desiredState{Stop: true}, []taskRecord{starting}, []pendingOp{{Acting: true, Aborting: true}}, false, step{}},
		{"start journaled, stop requested", desiredState{Stop: true}, []taskRecord{starting}, nil, false, step{Action: actDestroy}},
		{"running, not watched", desiredState{}, []taskRecord{running}, nil, false, step{Action: actWatch}},
		{"running, watch failed", desiredState{}, []taskRecord{running}, []pendingOp{{WatchAt: ms(9)}}, false, step{Until: ms(9)}},
		{"runs", desiredState{}, []taskRecord{running}, []pendingOp{watching}, false, step{}},
		{"running, stop requested", desiredState{Stop: true}, []taskRecord{running}, []pendingOp{watching}, false, step{Action: actBeginStop, Reason: reasonStop, SignalAt: ms(3000)}},
		{"running, urgent stop", desiredState{Stop: true, Immediate: true}, []taskRecord{running}, []pendingOp{watching}, false, step{Action: actBeginStop, Reason: reasonStop, SignalAt: now}},
		{"deregistering", desiredState{Stop: true}, []taskRecord{ending(reasonStop, ms(5), 0)}, []pendingOp{watching}, false, step{Until: ms(5)}},
		{"deregistering, urgent stop", desiredState{Stop: true, Immediate: true}, []taskRecord{ending(reasonStop, ms(5), 0)}, []pendingOp{watching}, false, step{Action: actSignal}},
		{"deregistered", desiredState{Stop: true}, []taskRecord{ending(reasonStop, now, 0)}, []pendingOp{watching}, false, step{Action: actSignal}},
		{"stop signal in flight", desiredState{Stop: true}, []taskRecord{ending(reasonStop, now, 0)}, []pendingOp{both}, false, step{}},
		{"stop signal sent", desiredState{Stop: true}, []taskRecord{ending(reasonStop, now, ms(7))}, []pendingOp{watching}, false, step{Until: ms(7)}},
		{"ignores the stop signal", desiredState{Stop: true}, []taskRecord{ending(reasonStop, now, now)}, []pendingOp{watching}, false, step{Action: actDestroy}},
		{"user restart", desiredState{}, []taskRecord{ending(reasonRestart, now, 0)}, []pendingOp{watching}, false, step{Action: actSignal}},
		{"user restart, then stop requested", desiredState{Stop: true}, []taskRecord{ending(reasonRestart, now, ms(7))}, []pendingOp{watching}, false, step{Action: actBeginStop, Reason: reasonStop, SignalAt: ms(3000)}},
		{"its sibling failed", desiredState{}, []taskRecord{dead(true), running}, []pendingOp{{}, watching}, false, step{Action: actBeginStop, Task: 1, Reason: reasonSibling, SignalAt: ms(1000)}},
		{"its sibling is done", desiredState{}, []taskRecord{dead(false), running}, []pendingOp{{}, watching}, false, step{}},
		{"sibling failed before the start", desiredState{}, []taskRecord{dead(true), {}}, nil, false, step{Action: actFinish, Task: 1}},
		{"ended", desiredState{}, []taskRecord{ended}, nil, false, step{Action: actDestroy}},
		{"exited, not journaled", desiredState{}, []taskRecord{ended}, nil, true, step{}},
		{"exited, being destroyed", desiredState{}, []taskRecord{ended}, []pendingOp{acting}, false, step{}},
		{"exited, destroy failed", desiredState{}, []taskRecord{ended}, []pendingOp{{RetryAt: ms(3)}}, false, step{Until: ms(3)}},
		{"all done", desiredState{}, []taskRecord{dead(false), dead(false)}, nil, false, step{}},
		{"earliest deadline wins", desiredState{}, []taskRecord{{Due: ms(9)}, {Due: ms(2)}, {Due: ms(5)}}, nil, false, step{Until: ms(2)}},
		{"one task waits, another proceeds", desiredState{}, []taskRecord{{Due: ms(9)}, ended}, nil, false, step{Action: actDestroy, Task: 1}},
	} {
		a := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			j.TaskGroups[0].ShutdownDelay = 2 * time.Second
			for i := range j.TaskGroups[0].Tasks {
				j.TaskGroups[0].Tasks[i].ShutdownDelay = time.Second
			}
		}, "a", "b", "c")
		for i := range c.tasks {
			c.tasks[i].Name = string(rune('a' + i))
		}
		flights := append(c.flights, make([]pendingOp, 3)...)
		got := nextStep(c.want, allocState{allocRecord: allocRecord{Alloc: a, Tasks: c.tasks}, Ops: flights, Now: now, Unsaved: c.unsaved})
		if got != c.step {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.step)
		}
	}
}

// healthyRecord returns the record of a deployment whose tasks run and whose check has passed since
// second 10.
func healthyRecord(edit func(*allocRecord)) allocRecord {
	a := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		j.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http", Checks: []cluster.Check{{Type: "tcp"}, {Type: "tcp", Name: "soft", OnUpdate: cluster.OnUpdateIgnore}}}}
		j.TaskGroups[0].Update.MinHealthyTime, j.TaskGroups[0].Update.HealthyDeadline = 10*time.Second, 60*time.Second
	}, "a", "b")
	a.DeploymentID = cluster.ID{5}
	r := newAllocRecord(a, false, "boot", second)
	for i := range r.Tasks {
		r = r.withNewAttempt(i, 2*second).withStarted(i, 10*second)
	}
	r = r.withCheckResult(r.checks()[0].id, cluster.CheckSuccess).withDerivedState(10 * second)
	if edit != nil {
		edit(&r)
	}
	return r
}

func TestHealth(t *testing.T) {
	fails := func(r *allocRecord) { *r = r.withCheckResult(r.checks()[0].id, cluster.CheckFailure) }
	for _, c := range []struct {
		name string
		edit func(*allocRecord) // at second 12
		now  int64
		want cluster.HealthStatus
		next int64
	}{
		{"too early", nil, 19, cluster.HealthUnknown, 20},
		{"long enough", nil, 20, cluster.HealthHealthy, 0},
		{"a check fails", fails, 30, cluster.HealthUnknown, 70},
		{"a check fails for too long", fails, 70, cluster.HealthUnhealthy, 0},
		{"an ignored check fails", func(r *allocRecord) { *r = r.withCheckResult(r.checks()[1].id, cluster.CheckFailure) }, 20, cluster.HealthHealthy, 0},
		{"task states only", func(r *allocRecord) {
			fails(r)
			r.Alloc = testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) { j.TaskGroups[0].Update.HealthCheck = cluster.HealthCheckTaskStates }, "a", "b")
			r.Alloc.DeploymentID = cluster.ID{5}
		}, 20, cluster.HealthHealthy, 0},
		{"a task exited", func(r *allocRecord) { *r = r.withExit(0, driver.Exit{Code: 1}, stepInput{Now: 12 * second}) }, 20, cluster.HealthUnknown, 70},
		{"a task failed permanently", func(r *allocRecord) {
			*r = r.withStartFailure(0, cluster.EventDriverFailure, cluster.EventDetails{Message: "no"}, true, stepInput{Now: 12 * second})
		}, 13, cluster.HealthUnhealthy, 0},
		{"a task restarted", func(r *allocRecord) {
			*r = r.withExit(0, driver.Exit{Code: 1}, stepInput{Now: 12 * second}).withDerivedState(12*second).withDestroyed(0).withNewAttempt(0, 13*second).withStarted(0, 13*second)
			*r = r.withCheckResult(r.checks()[0].id, cluster.CheckSuccess).withDerivedState(13 * second)
		}, 20, cluster.HealthUnknown, 23},
		{"slow image pull", func(r *allocRecord) { r.Tasks[1].Tried, r.Tasks[1].Stage = 0, stageStarting }, 1000, cluster.HealthUnknown, 0},
		{"no deployment", func(r *allocRecord) {
			r.Alloc = testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) { j.TaskGroups[0].Migrate.MinHealthyTime = 15 * time.Second }, "a", "b")
		}, 20, cluster.HealthUnknown, 25},
		{"no deployment, task states only", func(r *allocRecord) {
			fails(r)
			r.Alloc = testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) { j.TaskGroups[0].Migrate.HealthCheck = cluster.HealthCheckTaskStates }, "a", "b")
		}, 20, cluster.HealthHealthy, 0},
		{"no deployment or migration", func(r *allocRecord) { r.Alloc = testAlloc(1, cluster.JobTypeSystem, nil, "a", "b") }, 20, cluster.HealthUnknown, 0},
		{"decided before", func(r *allocRecord) { r.Health = cluster.HealthHealthy; fails(r) }, 100, cluster.HealthHealthy, 0},
		{"the host was off beyond the deadline", func(r *allocRecord) {
			*r = r.withBootID("next", 1000*second).withResumedHealthWatch(1000 * second)
		}, 1001, cluster.HealthUnknown, 1060},
		{"the agent was down beyond the deadline", func(r *allocRecord) { fails(r); *r = r.withResumedHealthWatch(1000 * second) }, 1001, cluster.HealthUnknown, 1060},
		{"the agent was restarted", func(r *allocRecord) { *r = r.withResumedHealthWatch(15 * second) }, 20, cluster.HealthHealthy, 0},
		{"the clock is set beyond the deadline", func(r *allocRecord) {
			fails(r)
			*r = r.withClockStep(988*time.Second, 1000*second)
		}, 1001, cluster.HealthUnknown, 1060},
		{"the clock is set back", func(r *allocRecord) {
			*r = r.withClockStep(-11*time.Second, second).withDerivedState(second)
		}, 11, cluster.HealthHealthy, 0},
		{"another deployment takes it over", func(r *allocRecord) {
			a := *r.Alloc
			a.DeploymentID = cluster.ID{6}
			r.Health = cluster.HealthHealthy
			*r = r.withAlloc(&a, false, 15*second).withDerivedState(15 * second)
		}, 24, cluster.HealthUnknown, 25},
	} {
		r := healthyRecord(c.edit).withDerivedState(12 * second)
		got, next := r.decideHealth(true, c.now*second)
		if got.Health != c.want || next != c.next*second {
			t.Errorf("%s: %v, again at %d s, want %v at %d s", c.name, got.Health, next/second, c.want, c.next)
		}
		if (got.HealthTime == c.now*second) != (c.want != r.Health) {
			t.Errorf("%s: health time = %d s, want it updated only when health changes", c.name, got.HealthTime/second)
		}
	}
	if got, _ := healthyRecord(nil).decideHealth(false, 20*second); got.Health != cluster.HealthUnknown {
		t.Error("health was decided before the tasks were observed")
	}
}

func TestPassing(t *testing.T) {
	check := []cluster.Check{{Type: "tcp"}}
	a := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		g := &j.TaskGroups[0]
		g.Services = []cluster.Service{{Name: "group", Checks: check}, {Name: "bare"}}
		g.Tasks[1].Services = []cluster.Service{{Name: "own"}}
	}, "a", "b")
	r := newAllocRecord(a, false, "boot", 1)
	bits := func(r allocRecord) uint64 { return r.withDerivedState(2).Passing }
	if got := bits(r); got != 0 {
		t.Errorf("before the start: %b, want 0", got)
	}
	r = r.withNewAttempt(1, 1).withStarted(1, 1)
	if got := bits(r); got != 0b100 {
		t.Errorf("only the second runs: %b, want 100", got)
	}
	r = r.withNewAttempt(0, 1).withStarted(0, 1)
	if got := bits(r); got != 0b110 {
		t.Errorf("both run: %b, want 110", got)
	}
	r = r.withCheckResult(r.checks()[0].id, cluster.CheckSuccess)
	if got := bits(r); got != 0b111 {
		t.Errorf("the check passes: %b, want 111", got)
	}
	if got := bits(r.withShutdown(0, reasonRestart, 5, 2)); got != 0b100 {
		t.Errorf("first task stopping: %b, want 100", got)
	}
	r = r.withExit(0, driver.Exit{}, stepInput{Now: 3}).withDerivedState(3)
	if r.Passing != 0b100 || len(r.Checks) != 0 {
		t.Errorf("first task exited: %b, %v; want 100 and no checks", r.Passing, r.Checks)
	}
}

func TestStatusMovesForward(t *testing.T) {
	a := testAlloc(1, cluster.JobTypeService, nil, "a", "b")
	r := newAllocRecord(a, false, "boot", 1).withDerivedState(1)
	if r.Status != cluster.ClientPending {
		t.Errorf("new: %v, want pending", r.Status)
	}
	r = r.withNewAttempt(0, 1).withStarted(0, 1).withDerivedState(1)
	if r.Status != cluster.ClientRunning {
		t.Errorf("one task running: %v, want running", r.Status)
	}
	r = r.withExit(0, driver.Exit{Code: 1}, stepInput{Now: 2}).withDerivedState(2)
	if r.Status != cluster.ClientRunning {
		t.Errorf("one task awaiting restart: %v, want running", r.Status)
	}
	r = r.withStartFailure(1, cluster.EventDriverFailure, cluster.EventDetails{Message: "no"}, true, stepInput{Now: 2}).withDerivedState(2)
	if r.Status != cluster.ClientRunning || !r.hasFailed() {
		t.Errorf("one task failed, another still live: %v, want running with hasFailed", r.Status)
	}
	r = r.withFinished(0, 3).withDerivedState(3)
	if r.Status != cluster.ClientFailed || r.isDone() {
		t.Errorf("all tasks exited: %v, isDone %v; want failed, false", r.Status, r.isDone())
	}
	if r = r.withDestroyed(0).withDestroyed(1); !r.isDone() {
		t.Error("isDone = false after all tasks were destroyed")
	}
}

// A short-lived task exits before its start is recorded. Its events and times must still be in
// order.
func TestExitTimeIsNotBeforeStart(t *testing.T) {
	r := newAllocRecord(testAlloc(1, cluster.JobTypeBatch, nil, "a"), false, "boot", 1).withNewAttempt(0, 2).withStarted(0, 9)
	got := r.withExit(0, driver.Exit{At: time.Unix(0, 7)}, stepInput{Now: 12}).Tasks[0]
	if got.FinishedAt < got.StartedAt || got.FinishedAt > 12 {
		t.Errorf("started at %d, finished at %d; want a finish between the start and 12", got.StartedAt, got.FinishedAt)
	}
	for i, e := range got.Events[1:] {
		if e.Time < got.Events[i].Time {
			t.Errorf("%s at %d comes after %s at %d", e.Type, e.Time, got.Events[i].Type, got.Events[i].Time)
		}
	}
}

func TestExitBeforeSignalIsRecorded(t *testing.T) {
	a := testAlloc(1, cluster.JobTypeService, nil, "a")
	r := newAllocRecord(a, false, "boot", 1).withNewAttempt(0, 1).withStarted(0, 1)
	at := stepInput{Now: 5, MaxKill: time.Minute, desiredState: desiredState{Stop: true}}
	for _, c := range []struct {
		name string
		r    allocRecord
		want string
	}{
		{"signaled and journaled", r.withShutdown(0, reasonStop, 2, 2).withStopSignal(0, "", time.Second, 3), "Killing, Terminated, Killed"},
		{"signaled, not yet journaled", r.withShutdown(0, reasonStop, 2, 2), "Killing, Terminated, Killed"},
		{"not signaled", r.withShutdown(0, reasonStop, 9, 2), "Waiting for shutdown delay, Terminated, Killed"},
		{"no stop requested", r, "Terminated, Killed"},
	} {
		got := c.r.withExit(0, driver.Exit{Signal: 2}, at)
		if want := "Received, Task Setup, Started, " + c.want; eventTypes(got.Tasks[0].TaskState) != want {
			t.Errorf("%s: %s, want %s", c.name, eventTypes(got.Tasks[0].TaskState), want)
		}
	}
}

func TestWaitsKeepTheirLengthWhenClockIsSet(t *testing.T) {
	r := healthyRecord(func(r *allocRecord) {
		r.Tasks[0].Due = 1015 * second
		r.Tasks[1].Shutdown = taskShutdown{Why: reasonStop, SignalAt: 1000 * second, KillAt: 1005 * second}
	})
	if got := r.withClockStep(-900*time.Second, 100*second).Tasks; got[0].Due != 115*second || got[1].Shutdown.KillAt != 105*second || got[1].Shutdown.GraceEnd != 0 {
		t.Errorf("after a step back: restart at %d s, shutdown %+v", got[0].Due/second, got[1].Shutdown)
	}
	if got := r.withClockStep(time.Hour, 4600*second).Tasks[1].Shutdown.KillAt; got != 4605*second {
		t.Errorf("after a step forward: kill at %d s, want 4605 s", got/second)
	}
	r.Tasks[0].State, r.Tasks[0].Stage = cluster.TaskPending, stageIdle
	if got := r.withBootID("next", 60*second).Tasks[0].Due; got != 60*second {
		t.Errorf("after a boot in 1970: restart at %d s, want 60 s", got/second)
	}
}
