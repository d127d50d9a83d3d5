package work

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

func TestAllocRunsAndStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web", "side"), nil)
		sleep(time.Second)
		if got := w.running(); len(got) != 2 {
			t.Fatalf("running: %v, want 2 tasks", got)
		}
		if got := w.alloc(a.ID); got.ClientStatus != cluster.ClientRunning {
			t.Fatalf("status: %v, want running", got.ClientStatus)
		}
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Second)
		if got := w.known(); len(got) != 0 {
			t.Errorf("driver tasks = %v, want none", got)
		}
		got := w.alloc(a.ID)
		if got.ClientStatus != cluster.ClientComplete {
			t.Errorf("status: %v, want complete", got.ClientStatus)
		}
		want := "Received, Task Setup, Started, Killing, Terminated, Killed"
		if s := taskState(t, got, "web"); eventTypes(s) != want || s.State != cluster.TaskDead || s.Failed || s.FinishedAt == 0 {
			t.Errorf("web: %s, %+v; want finished without failure after %s", eventTypes(s), s, want)
		}
	})
}

// A task gets its kill_timeout even if the signal cannot be sent.
func TestKillTimeoutAppliesWhenSignalFails(t *testing.T) {
	for _, c := range []struct {
		name, signal string
		failures     int64
		ends         time.Duration // approximately
		asked        string
	}{
		{"an unknown signal", "SIGFOO", 0, 0, ""},
		{"engine briefly unreachable", "", 3, 3 * time.Second, ""},
		{"engine stays unreachable", "", 1000, 10 * time.Second, "none"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.start(0)
			defer n.stop()
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
				j.TaskGroups[0].Tasks[0].KillTimeout, j.TaskGroups[0].Tasks[0].KillSignal = 10*time.Second, c.signal
			}, "web"), nil)
			sleep(time.Second)
			w.fail("signal", c.failures)
			w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			if c.ends > 0 {
				sleep(c.ends - time.Second/2)
				if len(w.running()) != 1 {
					t.Errorf("%s: the task stopped too early", c.name)
				}
			}
			sleep(2 * time.Second)
			want := []string{a.ID.String() + "/web/1 " + c.asked}
			if c.asked == "none" {
				want = nil
			}
			if len(w.running()) != 0 || !slices.Equal(w.sentSignals(), want) {
				t.Errorf("%s: %v run, signals %q, want %q", c.name, w.running(), w.sentSignals(), want)
			}
		})
	}
}

// blockingSignalDriver blocks in Signal until the agent stops.
type blockingSignalDriver struct{ *testAgent }

func (blockingSignalDriver) Signal(ctx context.Context, _, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

// An agent that is replaced while signaling a task leaves that to the next one, without a warning.
func TestNextAgentResendsStopSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		var lastMessage bytes.Buffer
		n := w.start(0, func(c *Config) {
			c.Drivers["fake"], c.Logger = blockingSignalDriver{c.Drivers["fake"].(*testAgent)}, slog.New(slog.NewTextHandler(&lastMessage, nil))
		})
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Second)
		n.stop()
		if strings.Contains(lastMessage.String(), "WARN") {
			t.Errorf("the stopping agent logged a warning:\n%s", &lastMessage)
		}
		n = w.start(0)
		defer n.stop()
		sleep(time.Second)
		if want := []string{a.ID.String() + "/web/1 "}; len(w.running()) != 0 || !slices.Equal(w.sentSignals(), want) {
			t.Errorf("%v run, signals %q, want %q", w.running(), w.sentSignals(), want)
		}
	})
}

// A stopping allocation is deregistered first, and signaled only after all nodes can know.
func TestServicesDeregisterBeforeStop(t *testing.T) {
	for _, c := range []struct {
		name   string
		edit   func(*cluster.Job)
		before time.Duration // it is still running after this time
	}{
		{"other allocations take over", func(j *cluster.Job) { j.TaskGroups[0].Count = 2 }, deregisterDelay - time.Millisecond},
		{"longer shutdown delay", func(j *cluster.Job) {
			j.TaskGroups[0].Count, j.TaskGroups[0].ShutdownDelay = 2, 2*time.Second
		}, 2*time.Second - time.Millisecond},
		{"no allocation takes over", func(*cluster.Job) {}, 0},
		{"no service", func(j *cluster.Job) { j.TaskGroups[0].Count, j.TaskGroups[0].Services = 2, nil }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.start(0)
			defer n.stop()
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
				j.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http"}}
				c.edit(j)
			}, "web", "side"), nil)
			sleep(time.Second)
			w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			if c.before > 0 {
				sleep(c.before)
				if passing := w.alloc(a.ID).Passing; passing != 0 || len(w.running()) != 2 || len(w.sentSignals()) != 0 {
					t.Errorf("%s: passing %b, running %v, signals %v; want 0, 2 tasks, no signals", c.name, passing, w.running(), w.sentSignals())
				}
			}
			sleep(20 * time.Millisecond)
			if len(w.running()) != 0 {
				t.Errorf("%s: %v still run", c.name, w.running())
			}
		})
	}
}

func TestTaskIsKilledAfterKillTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["web"] = func(int) taskScript { return taskScript{ignoresSignals: true} }
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			j.TaskGroups[0].Tasks[0].KillTimeout = time.Hour // the node allows 30 s
			j.TaskGroups[0].Tasks[0].KillSignal = "SIGUSR1"
			j.TaskGroups[0].ShutdownDelay = 3 * time.Second
			j.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http"}}
		}, "web"), nil)
		sleep(time.Second)
		if got := w.alloc(a.ID).Passing; got != 1 {
			t.Fatalf("passing: %b, want 1", got)
		}
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(2 * time.Second)
		if got := w.alloc(a.ID); got.Passing != 0 || got.ClientStatus != cluster.ClientRunning || len(w.sentSignals()) != 0 {
			t.Fatalf("during the shutdown delay: passing %b, status %v, signals %v; want 0, running, none", got.Passing, got.ClientStatus, w.sentSignals())
		}
		sleep(2 * time.Second)
		if want := []string{a.ID.String() + "/web/1 SIGUSR1"}; !slices.Equal(w.sentSignals(), want) {
			t.Fatalf("signals: %v, want %v", w.sentSignals(), want)
		}
		sleep(28 * time.Second)
		if len(w.running()) != 1 {
			t.Fatal("killed too early")
		}
		sleep(2 * time.Second)
		if got := w.alloc(a.ID); got.ClientStatus != cluster.ClientComplete || len(w.known()) != 0 {
			t.Errorf("status %v, left %v; want complete, none", got.ClientStatus, w.known())
		}
	})
}

func TestRestartAttemptsAreExhausted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["web"] = func(int) taskScript { return taskScript{runFor: time.Second, exit: driver.Exit{Code: 3}} }
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web", "side"), nil)
		sleep(time.Minute)
		got := w.alloc(a.ID)
		web, side := taskState(t, got, "web"), taskState(t, got, "side")
		if got.ClientStatus != cluster.ClientFailed || !web.Failed || web.Restarts != 3 || side.Failed || side.State != cluster.TaskDead {
			t.Errorf("status %v, web %+v, side %+v; want failed, web failed after 3 restarts, side stopped", got.ClientStatus, web, side)
		}
		if !strings.HasSuffix(eventTypes(web), "Restarting, Started, Terminated, Not Restarting") {
			t.Errorf("web: %s, want a restart followed by Not Restarting", eventTypes(web))
		}
		if want := "Received, Task Setup, Started, Sibling Task Failed, Killing, Terminated, Killed"; eventTypes(side) != want {
			t.Errorf("side: %s, want %s", eventTypes(side), want)
		}
		if text := side.Events[3].DisplayMessage(); text != `Task's sibling "web" failed` {
			t.Errorf("side: %s, want a message that sibling web failed", text)
		}
		if len(w.known()) != 0 {
			t.Errorf("driver tasks = %v, want none", w.known())
		}
	})
}

func TestStartFailures(t *testing.T) {
	for _, c := range []struct {
		name     string
		err      error
		restarts uint32
		history  string
	}{
		{"hopeless", driver.Invalidf("no such image"), 0, "Received, Task Setup, Driver Failure, Not Restarting"},
		{"passing", fmt.Errorf("engine away"), 3, "Restarting, Driver Failure, Not Restarting"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newTestEnv(t)
				w.scripts["web"] = func(int) taskScript { return taskScript{startErr: c.err} }
				n := w.start(0)
				defer n.stop()
				a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
				sleep(time.Minute)
				got := w.alloc(a.ID)
				web := taskState(t, got, "web")
				if got.ClientStatus != cluster.ClientFailed || web.Restarts != c.restarts || !strings.HasSuffix(eventTypes(web), c.history) {
					t.Errorf("status %v, restarts %d, %s; want failed, %d, suffix %q", got.ClientStatus, web.Restarts, eventTypes(web), c.restarts, c.history)
				}
			})
		})
	}
}

func TestMissingDriverFailsTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) { j.TaskGroups[0].Tasks[0].Driver = "warp" }, "web"), nil)
		sleep(time.Second)
		web := taskState(t, w.alloc(a.ID), "web")
		if !web.Failed || web.Events[2].DisplayMessage() != `start task: this node has no driver "warp"` {
			t.Errorf("events = %+v, want a failure about the missing driver", web.Events)
		}
	})
}

func TestStopAbortsSlowStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["web"] = func(int) taskScript { return taskScript{startDelay: time.Hour} }
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Minute)
		got := w.alloc(a.ID)
		if web := taskState(t, got, "web"); got.ClientStatus != cluster.ClientPending || eventTypes(web) != "Received, Task Setup, Driver" {
			t.Fatalf("status %v, %s; want pending, with a Driver event last", got.ClientStatus, eventTypes(web))
		}
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Second)
		got = w.alloc(a.ID)
		if web := taskState(t, got, "web"); got.ClientStatus != cluster.ClientComplete || web.Failed || len(w.known()) != 0 {
			t.Errorf("status %v, %+v, left %v; want complete, not failed, none left", got.ClientStatus, web, w.known())
		}
	})
}

func TestUserRestartIsImmediateAndNotCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			j.TaskGroups[0].Tasks[0].RestartPolicy.Attempts = 0
		}, "web", "side"), nil)
		sleep(time.Second)
		for range 3 {
			if !n.restart(a.ID) {
				t.Fatal("the restart request was rejected")
			}
			sleep(time.Second)
		}
		got := w.alloc(a.ID)
		web := taskState(t, got, "web")
		if got.ClientStatus != cluster.ClientRunning || web.Restarts != 3 || web.State != cluster.TaskRunning || len(w.running()) != 2 {
			t.Errorf("status %v, web %+v, running %v; want running, 3 restarts, 2 tasks", got.ClientStatus, web, w.running())
		}
		if !strings.HasSuffix(eventTypes(web), "Restart Signaled, Killing, Terminated, Restarting, Started") {
			t.Errorf("web: %s, want the events of a signaled restart last", eventTypes(web))
		}
		n.stop()
		next := w.start(0) // the next agent does not repeat the restart
		defer next.stop()
		sleep(time.Second)
		if web := taskState(t, w.alloc(a.ID), "web"); web.Restarts != 3 || len(w.started()) != 8 {
			t.Errorf("restarts %d, starts %v; want 3 restarts and 8 starts", web.Restarts, w.started())
		}
	})
}

func TestBatchTaskCompletesOnSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(attempt int) taskScript {
			return taskScript{runFor: time.Second, exit: driver.Exit{Code: 2 - min(attempt, 2)}}
		}
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, nil, "work"), nil)
		sleep(time.Minute)
		got := w.alloc(a.ID)
		if work := taskState(t, got, "work"); got.ClientStatus != cluster.ClientComplete || work.Restarts != 1 || work.Failed {
			t.Errorf("status %v, %+v; want complete after 1 restart", got.ClientStatus, work)
		}
	})
}

func TestReplacementWaitsForPreviousAlloc(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["web"] = func(int) taskScript { return taskScript{ignoresSignals: true} }
		n := w.start(0)
		defer n.stop()
		old := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		w.putAlloc(old, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		next := testAlloc(2, cluster.JobTypeService, nil, "web")
		next.Rare = &cluster.AllocationExtra{PreviousAllocation: old.ID}
		w.putAlloc(next, nil)
		sleep(4 * time.Second)
		if len(w.started()) != 1 {
			t.Fatalf("starts: %v, want 1", w.started())
		}
		sleep(2 * time.Second)
		if got := w.running(); len(got) != 1 || !strings.HasPrefix(got[0], next.ID.String()) {
			t.Errorf("running: %v, want only the replacement", got)
		}
	})
}

func TestTasksOutliveAgentUnlessStopTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) { j.TaskGroups[0].ShutdownDelay = time.Hour }, "web"), nil)
		sleep(time.Second)
		n.stop()
		if len(w.running()) != 1 {
			t.Fatal("task exited with the agent")
		}
		n = w.start(0, func(c *Config) { c.StopTasks = true })
		sleep(time.Second)
		if got := w.running(); len(got) != 1 || len(w.started()) != 1 {
			t.Fatalf("running %v, starts %v; want 1 of each", got, w.started())
		}
		n.stop()
		if len(w.known()) != 0 || w.alloc(a.ID).ClientStatus != cluster.ClientComplete {
			t.Errorf("left %v, status %v; want none, complete", w.known(), w.alloc(a.ID).ClientStatus)
		}
	})
}

func TestOrphanedAllocIsStoppedAndRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript { return taskScript{runFor: time.Millisecond} }
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		b := w.putAlloc(testAlloc(2, cluster.JobTypeBatch, nil, "work"), nil)
		sleep(time.Second)
		dir := string(n.node.allocDir(b.ID))
		if _, err := os.Stat(dir); err != nil {
			t.Error(err)
		}
		n.stop()
		w.forget(a.ID)
		w.forget(b.ID)
		n = w.start(0)
		defer n.stop()
		sleep(time.Second)
		if _, err := os.Stat(dir); !os.IsNotExist(err) {
			t.Error("the allocation directory was not removed")
		}
		if c := n.node.Counters(); c != (Counters{}) || len(w.known()) != 0 {
			t.Errorf("counters %+v, driver tasks %v; want zero and none", c, w.known())
		}
	})
}

// Removing millions of files takes minutes, during which other allocations start and stop.
func TestSlowGCBlocksNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript { return taskScript{runFor: time.Millisecond} }
		n := w.start(0)
		defer n.stop()
		large := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, nil, "work"), nil)
		sleep(time.Second)
		removed := make(chan struct{})
		w.removal.Store(&removed)
		w.forget(large.ID)
		sleep(time.Second)
		next := w.putAlloc(testAlloc(2, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Second)
		if len(w.running()) != 1 {
			t.Errorf("running during GC = %v, want 1 task", w.running())
		}
		w.putAlloc(next, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(10 * time.Second)
		if got := w.alloc(next.ID).ClientStatus; got != cluster.ClientComplete {
			t.Errorf("status of an allocation stopped during GC = %v, want complete", got)
		}
		if n.node.runner(large.ID) == nil {
			t.Error("the large allocation was removed too early")
		}
		close(removed)
		sleep(time.Second)
		if n.node.runner(large.ID) != nil {
			t.Error("the large allocation was not removed")
		}
	})
}

func TestGCMaxAllocs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript { return taskScript{runFor: time.Second} }
		n := w.start(0, func(c *Config) { c.GCMaxAllocs = 3; c.GCDiskUsage = 101 })
		defer n.stop()
		const living = 4 // running allocations do not count toward the limit
		for i := range living {
			w.putAlloc(testAlloc(byte(i+11), cluster.JobTypeService, nil, "web"), nil)
		}
		for i := range 6 {
			w.putAlloc(testAlloc(byte(i+1), cluster.JobTypeBatch, nil, "work"), nil)
			sleep(2 * time.Second)
		}
		sleep(time.Minute)
		if c := n.node.Counters(); c != (Counters{Allocations: living + 3, Living: living}) {
			t.Errorf("counters = %+v, want %d allocations, %d live", c, living+3, living)
		}
		if n.node.runner(cluster.ID{6, 15: 6}) == nil {
			t.Error("the newest allocation was removed")
		}
		sleep(time.Minute)
		if len(w.started()) != living+6 {
			t.Errorf("a collected allocation was restarted: %v", w.started())
		}
	})
}

func TestGCSparesRecentAllocs(t *testing.T) {
	for _, c := range []struct {
		use  float64
		age  time.Duration
		goes bool
	}{
		{79, time.Hour, false}, {80, time.Hour, true}, {94, gcMinAge - 1, false}, {94, gcMinAge, true}, {95, 0, true},
	} {
		if got := diskRequiresGC(c.use, 80, c.age); got != c.goes {
			t.Errorf("%g %% used, stopped %v ago: diskRequiresGC = %v, want %v", c.use, c.age, got, c.goes)
		}
	}
}

func TestGCSkipsAllocWithReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript { return taskScript{runFor: time.Second} }
		n := w.start(0, func(c *Config) { c.GCDiskUsage = 0.001 })
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, nil, "work"), nil)
		sleep(5 * time.Second)
		read := n.node.withAlloc(func(*allocRunner, http.ResponseWriter, *http.Request) error {
			sleep(2 * gcMinAge)
			if n.node.runner(a.ID) == nil {
				t.Error("the allocation was removed while it had a reader")
			}
			return nil
		})
		request := httptest.NewRequest("GET", "/", nil)
		request.SetPathValue("alloc", a.ID.String())
		if err := read(httptest.NewRecorder(), request); err != nil {
			t.Error(err)
		}
		sleep(2 * time.Minute)
		if n.node.runner(a.ID) != nil {
			t.Error("the allocation was not removed")
		}
	})
}

func TestStatusSurvivesServerOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript { return taskScript{runFor: time.Minute, exit: driver.Exit{Code: 7}} }
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, func(j *cluster.Job) {
			j.TaskGroups[0].Tasks[0].RestartPolicy.Attempts = 0
		}, "work"), nil)
		sleep(time.Second)
		w.setDown(true)
		sleep(2 * time.Minute)
		n.stop() // the report dies with the agent
		n = w.start(0)
		defer n.stop()
		sleep(time.Minute)
		w.setDown(false)
		sleep(10 * time.Second)
		got := w.alloc(a.ID)
		if work := taskState(t, got, "work"); got.ClientStatus != cluster.ClientFailed || len(work.Events) != 5 || work.Events[3].Details.ExitCode != 7 {
			t.Errorf("status %v, %s; want failed, with 5 events and exit code 7", got.ClientStatus, eventTypes(work))
		}
	})
}

func TestIdleNodeOnlySendsHeartbeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			j.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http", Checks: []cluster.Check{{Type: "tcp", Interval: time.Second, Timeout: time.Second}}}}
		}, "web"), nil)
		sleep(time.Minute)
		count := func() (points []string, beats int) {
			n.pmu.Lock()
			defer n.pmu.Unlock()
			n.mu.Lock()
			defer n.mu.Unlock()
			return n.points, w.heartbeats
		}
		points, beats := count()
		sleep(10 * time.Minute)
		pointsLater, beatsLater := count()
		if len(pointsLater) != len(points) { // no write, no report, no registration
			t.Errorf("operations while idle = %v, want none", pointsLater[len(points):])
		}
		if beatsLater-beats != 600 {
			t.Errorf("%d heartbeats in 10 minutes, want 600", beatsLater-beats)
		}
	})
}

func TestReportsAreBatchedAndPrompt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		sleep(time.Second)
		start := time.Now()
		for i := range 100 {
			w.putAlloc(testAlloc(byte(i+1), cluster.JobTypeService, nil, "web"), nil)
		}
		synctest.Wait()
		sleep(400 * time.Millisecond)
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, a := range w.allocs {
			if a.ClientStatus != cluster.ClientRunning {
				t.Fatalf("status = %v after %v, want running", a.ClientStatus, time.Since(start))
			}
		}
		if w.reports > 3 {
			t.Errorf("got %d reports, want at most 3", w.reports)
		}
	})
}

func TestNodeRegistersFingerprint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.driver.Attributes = map[string]string{"version": "27.1"}
		n := w.start(0, func(c *Config) {
			c.Meta = map[string]string{"rack": "r1"}
			c.Total.MemoryMB, c.Reserved.MemoryMB = 1000, 100
		})
		defer n.stop()
		sleep(time.Second)
		self := w.registrations()[0]
		for key, want := range map[string]string{"nomad.service_discovery": "true", "nomad.version": "2.0.6", "driver.fake": "1",
			"driver.fake.version": "27.1", "unique.network.ip-address": "127.0.0.1"} {
			if got := self.Attributes[key]; got != want {
				t.Errorf("%s: %q, want %q", key, got, want)
			}
		}
		if self.Address() != "127.0.0.1" || self.NodeResources.Cpu.CpuShares < 100 || self.Schedulable().MemoryMB != 900 || self.ID.IsZero() {
			t.Errorf("node = %+v, want an ID, 127.0.0.1, at least 100 MHz and 900 MB", self)
		}
		w.mu.Lock()
		w.driver.Healthy, w.driver.HealthDescription = false, "engine away"
		w.status = cluster.NodeStatusDown
		w.mu.Unlock()
		sleep(time.Minute)
		all := w.registrations()
		last := all[len(all)-1]
		if last.Drivers["fake"].Healthy || last.Attributes["driver.fake"] != "" || last.ComputedClass == self.ComputedClass {
			t.Errorf("drivers = %+v, want fake unhealthy, without its attribute, and a new class", last.Drivers)
		}
		if len(all) != 3 { // at the start, after being marked down, and when the driver became unhealthy
			t.Errorf("registered %d times, want 3", len(all))
		}
		if last.ID != self.ID {
			t.Error("the node ID changed")
		}
	})
}

func TestFailedDriverCallsAreRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		for _, method := range []string{"wait", "signal", "destroy"} {
			w.fail(method, 3)
		}
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(time.Minute)
		w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(time.Minute)
		if got := w.alloc(a.ID); got.ClientStatus != cluster.ClientComplete || len(w.known()) != 0 || len(w.started()) != 1 {
			t.Errorf("status %v, left %v, starts %v; want complete, none, 1 start", got.ClientStatus, w.known(), w.started())
		}
		if c := n.node.Counters(); c.DriverFailures != 9 {
			t.Errorf("got %+v, want 9 driver failures", c)
		}
	})
}

// The node compares the servers' state with its own, instead of trusting earlier reports.
func TestNodeResyncsAfterServerRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript { return taskScript{runFor: time.Second} }
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		b := w.putAlloc(testAlloc(2, cluster.JobTypeBatch, nil, "work"), nil)
		c := w.putAlloc(testAlloc(3, cluster.JobTypeService, nil, "web"), nil)
		sleep(10 * time.Second)
		w.mu.Lock()
		w.allocs[a.ID], w.allocs[b.ID] = a, b // as they were when they were placed
		delete(w.allocs, c.ID)                // and this one was never placed
		w.index = 2
		close(w.updated)
		w.updated = make(chan struct{})
		w.mu.Unlock()
		sleep(10 * time.Second)
		if a, b := w.alloc(a.ID), w.alloc(b.ID); a.ClientStatus != cluster.ClientRunning || b.ClientStatus != cluster.ClientComplete {
			t.Errorf("got %v, %v; want running, complete", a.ClientStatus, b.ClientStatus)
		}
		if len(w.started()) != 3 || len(w.running()) != 1 {
			t.Errorf("starts %v, running %v; want 3 starts and 1 running", w.started(), w.running())
		}
	})
}

// The running task registers the new version's service, and the health watch restarts.
func TestInPlaceUpdateDoesNotRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), func(a *cluster.Allocation) { a.DeploymentID = cluster.ID{5} })
		sleep(9 * time.Second)
		if got := w.alloc(a.ID).Health; got != cluster.HealthUnknown {
			t.Fatalf("health after 9 s = %v, want unknown", got)
		}
		sleep(2 * time.Second)
		if got := w.alloc(a.ID).Health; got != cluster.HealthHealthy {
			t.Fatalf("health after 11 s = %v, want healthy", got)
		}
		w.putAlloc(a, func(a *cluster.Allocation) {
			job := *a.Job
			job.Version++
			job.TaskGroups = slices.Clone(job.TaskGroups)
			job.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http"}}
			a.Job, a.DeploymentID, a.Health = &job, cluster.ID{6}, cluster.HealthUnknown
		})
		sleep(time.Second)
		if got := w.alloc(a.ID); got.Passing != 1 || got.Health != cluster.HealthUnknown || len(w.started()) != 1 {
			t.Fatalf("passing %b, health %v, starts %v; want 1, unknown, 1 start", got.Passing, got.Health, w.started())
		}
		sleep(10 * time.Second)
		if got := w.alloc(a.ID).Health; got != cluster.HealthHealthy {
			t.Errorf("health after the update = %v, want healthy", got)
		}
	})
}
