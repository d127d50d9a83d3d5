package work

import (
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
)

// The node's clock stops the allocation, also without servers and across an agent restart.
func TestMaxRunDuration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, func(j *cluster.Job) { j.TaskGroups[0].MaxRunDuration = time.Hour }, "long"), nil)
		sleep(30 * time.Minute)
		n.stop()
		n = w.start(0)
		defer n.stop()
		sleep(29 * time.Minute)
		if len(w.running()) != 1 {
			t.Fatalf("the task stopped too early: %s", eventTypes(taskState(t, w.alloc(a.ID), "long")))
		}
		sleep(2 * time.Minute)
		got := w.alloc(a.ID)
		if len(w.known()) != 0 || got.ClientStatus != cluster.ClientComplete || got.Details().ClientDescription != "allocation exceeded max_run_duration" {
			t.Errorf("got %v, %q, %s; want complete because of max_run_duration", got.ClientStatus, got.Details().ClientDescription, eventTypes(taskState(t, got, "long")))
		}
	})
}

// A task with a schedule runs only within it, while the other tasks run all the time.
func TestTaskPausesOutsideSchedule(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // it is midnight
		w := newTestEnv(t)
		n := w.start(0)
		defer func() { n.stop() }()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			j.TaskGroups[0].Task("shop").Schedule = &cluster.TaskSchedule{Cron: &cluster.TaskScheduleCron{Start: "10 0 * * *", End: "30 0"}}
		}, "shop", "log"), nil)
		at := func(hour, minute int, want string) {
			t.Helper()
			begin := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
			sleep(time.Until(begin.Add(time.Duration(hour)*time.Hour + time.Duration(minute)*time.Minute)))
			var names []string
			for _, id := range w.running() {
				names = append(names, strings.Split(id, "/")[1])
			}
			if got := strings.Join(names, " "); got != want {
				t.Errorf("at %d:%02d %q run, want %q; %s", hour, minute, got, want, eventTypes(taskState(t, w.alloc(a.ID), "shop")))
			}
		}
		at(0, 9, "log")
		at(0, 11, "log shop")
		at(0, 29, "log shop")
		at(0, 31, "log")
		if got := taskState(t, w.alloc(a.ID), "shop"); got.State != cluster.TaskPending || got.Failed {
			t.Errorf("paused task = %+v, want pending and not failed", got)
		}
		n.stop() // simulating a running agent for a day is slow
		at(24, 0, "log")
		n = w.start(0)
		at(24, 9, "log")
		at(24, 11, "log shop")
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		at(24, 15, "")
	})
}

func TestPausedAllocIsHealthy(t *testing.T) {
	a := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		j.TaskGroups[0].Tasks[0].Schedule = &cluster.TaskSchedule{Cron: &cluster.TaskScheduleCron{Start: "0 9 * * *", End: "30 17"}}
	}, "shop")
	a.DeploymentID = cluster.ID{5}
	r, next := newAllocRecord(a, false, "boot", second).applyTimeLimits(second, false)
	if want := int64(9 * time.Hour); next != want || !r.Tasks[0].Paused || r.Tasks[0].Due != want {
		t.Errorf("next evaluation at %s, task %+v; want paused until 9h", time.Duration(next), r.Tasks[0])
	}
	if got, _ := r.withDerivedState(second).decideHealth(true, int64(time.Minute)); got.Health != cluster.HealthHealthy {
		t.Errorf("health %v, want healthy", got.Health)
	}
}

// Poststop tasks have a time limit, because the next allocation waits for them.
func TestPoststopTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript { return taskScript{runFor: time.Second} }
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, withLifecycleHooks, "work", "clean"), nil)
		sleep(59 * time.Minute)
		if len(w.running()) != 1 {
			t.Fatalf("the task stopped too early: %s", eventTypes(taskState(t, w.alloc(a.ID), "clean")))
		}
		sleep(2 * time.Minute)
		if got := taskState(t, w.alloc(a.ID), "clean"); len(w.known()) != 0 || !got.Failed || got.Restarts != 0 {
			t.Errorf("driver tasks %v, events %s; want none, and a failure without restarts", w.known(), eventTypes(got))
		}
	})
}

// Reordering a job's tasks restarts nothing, and the node keeps applying updates.
func TestReorderedTasksUpdateInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer func() { n.stop() }()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web", "log"), nil)
		sleep(5 * time.Second)
		next := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) { j.Version = 1 }, "log", "web").Job
		a = w.putAlloc(a, func(a *cluster.Allocation) { a.Job = next })
		sleep(5 * time.Second)
		if rec := n.node.runner(a.ID).record(); rec.Alloc.Job.Version != 1 || len(w.started()) != 2 {
			t.Errorf("version %d, starts %v; want version 1 and 2 starts", rec.Alloc.Job.Version, w.started())
		}
		if got := w.alloc(a.ID).TaskStates; len(got) != 2 {
			t.Errorf("got %+v, want 2 task states", got)
		}
		n.stop()
		n = w.start(0)
		sleep(time.Second)
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(10 * time.Second)
		if got := w.alloc(a.ID); got.ClientStatus != cluster.ClientComplete || len(w.known()) != 0 || len(w.started()) != 2 {
			t.Errorf("status %v, left %v, starts %v; want complete, none, 2 starts", got.ClientStatus, w.known(), w.started())
		}
	})
}

func TestTaskScheduleWaitsWhileTheClockIsBehind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // it is midnight
		var back atomic.Int64
		clock := hostclock.Open(hostclock.Config{Path: filepath.Join(t.TempDir(), "clock.json"),
			Wall: func() time.Time { return time.Now().AddDate(-int(back.Load()), 0, 0) }})
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.Clock = clock })
		defer n.stop()
		w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			j.TaskGroups[0].Task("early").Schedule = &cluster.TaskSchedule{Cron: &cluster.TaskScheduleCron{Start: "1 0 * * *", End: "5 0"}}
			j.TaskGroups[0].Task("late").Schedule = &cluster.TaskSchedule{Cron: &cluster.TaskScheduleCron{Start: "5 0 * * *", End: "30 0"}}
		}, "early", "late"), nil)
		for _, step := range []struct {
			yearsBack int64
			wait      time.Duration
			want      string
		}{{0, 2 * time.Minute, "early"}, {30, 5 * time.Minute, "early"}, {0, 10 * time.Second, "late"}} {
			back.Store(step.yearsBack)
			clock.Now() // the agent reads it every few seconds
			sleep(step.wait)
			if got := w.running(); len(got) != 1 || strings.Split(got[0], "/")[1] != step.want {
				t.Fatalf("%+v: %q run", step, got)
			}
		}
	})
}
