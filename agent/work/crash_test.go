package work

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/testhost"
)

// crashScenario has a task that fails twice and then keeps running, a user restart, and a stop that
// needs a forced kill.
type crashScenario struct {
	w *testEnv
	a *cluster.Allocation
	b *cluster.Allocation
}

func newCrashScenario(t *testing.T, w *testEnv) *crashScenario {
	w.scripts["web"] = func(attempt int) taskScript {
		if attempt <= 2 {
			return taskScript{runFor: 2 * time.Second, exit: driver.Exit{Code: 3}}
		}
		return taskScript{ignoresSignals: true}
	}
	w.scripts["work"] = func(attempt int) taskScript {
		return taskScript{runFor: 20 * time.Second, exit: driver.Exit{Code: 2 - min(attempt, 2)}}
	}
	s := &crashScenario{w: w}
	s.a = w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		j.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http", Checks: []cluster.Check{{Type: "tcp", Interval: time.Second, Timeout: time.Second}}}}
	}, "web", "side"), func(a *cluster.Allocation) { a.DeploymentID = cluster.ID{5} })
	s.b = w.putAlloc(testAlloc(2, cluster.JobTypeBatch, nil, "work"), nil)
	return s
}

// scenarioStep is an action of a user or the servers. It is repeated until it reports success.
type scenarioStep struct {
	at time.Duration
	do func(n *testAgent) bool
}

func (s *crashScenario) steps() []scenarioStep {
	return []scenarioStep{
		{30 * time.Second, s.restart},
		{60 * time.Second, func(*testAgent) bool {
			s.w.putAlloc(s.a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			return true
		}},
		{90 * time.Second, func(*testAgent) bool { return true }},
	}
}

// restart requests a restart of the first allocation, and repeats it if the agent died without
// recording it.
func (s *crashScenario) restart(n *testAgent) bool {
	run := n.node.runner(s.a.ID)
	if run == nil {
		return false
	}
	web := run.record().Tasks[0]
	if web.Attempt > 3 {
		return true
	}
	if web.Stage == stageRunning && web.Shutdown.Why == reasonNone {
		n.restart(s.a.ID)
	}
	return false
}

// check verifies that every attempt started once and every exit was counted once.
func (s *crashScenario) check(t *testing.T, name string) {
	t.Helper()
	fail := func(format string, args ...any) { t.Errorf("killed at %s: "+format, append([]any{name}, args...)...) }
	if left := s.w.known(); len(left) != 0 {
		fail("left at the driver: %v", left)
	}
	a, b := s.w.alloc(s.a.ID), s.w.alloc(s.b.ID)
	web, side, work := taskState(s.w.t, a, "web"), taskState(s.w.t, a, "side"), taskState(s.w.t, b, "work")
	if a.ClientStatus != cluster.ClientComplete || web.Failed || web.Restarts != 3 || side.Restarts != 1 {
		fail("first: %v, web %d restarts (failed %v), side %d", a.ClientStatus, web.Restarts, web.Failed, side.Restarts)
	}
	if a.Health != cluster.HealthHealthy {
		fail("health %v", a.Health)
	}
	if b.ClientStatus != cluster.ClientComplete || work.Restarts != 1 {
		fail("second: %v, %d restarts", b.ClientStatus, work.Restarts)
	}
	start := map[string]int{}
	for _, id := range s.w.started() {
		start[id]++
	}
	want := map[string]int{}
	for id, attempts := range map[string]int{s.a.ID.String() + "/web/": 4, s.a.ID.String() + "/side/": 2, s.b.ID.String() + "/work/": 2} {
		for i := range attempts {
			want[fmt.Sprint(id, i+1)] = 1
		}
	}
	if !maps.Equal(start, want) {
		fail("starts: %v", s.w.started())
	}
	if strings.Count(eventTypes(work), "Terminated") != 2 {
		fail("work: %s", eventTypes(work))
	}
}

// runCrashScenario kills the agent at one crash point and lets another take over.
func runCrashScenario(t *testing.T, dieAt int, away time.Duration) (points []string) {
	synctest.Test(t, func(t *testing.T) {
		w := newTmpfsTestEnv(t)
		s := newCrashScenario(t, w)
		n := w.start(dieAt)
		start := time.Now()
		revive := func() {
			select {
			case <-n.done:
				time.Sleep(away)
				points = n.points
				n = w.start(0)
			default:
			}
		}
		for _, act := range s.steps() {
			for time.Since(start) < act.at || !act.do(n) {
				sleep(250 * time.Millisecond)
				revive()
			}
		}
		n.stop()
		name := "the end"
		if dieAt > 0 && dieAt <= len(points) {
			name = fmt.Sprintf("%d (%s), away %v", dieAt, points[dieAt-1], away)
		}
		if dieAt == 0 {
			points = n.points
		}
		s.check(t, name)
	})
	return points
}

// The agent is killed before and after each call to the disk, the driver and the servers, in
// separate runs. Some outages are long enough for tasks to exit.
func TestRecoveryFromCrashAtAnyPoint(t *testing.T) {
	testhost.Slow(t)
	t.Parallel()
	points := runCrashScenario(t, 0, 0)
	if len(points) < 60 {
		t.Fatalf("got %d crash points, want at least 60: %v", len(points), points)
	}
	for i := 0; i < len(points); i += sweepStep() {
		runCrashScenario(t, i+1, time.Duration(i%3)*2500*time.Millisecond)
		if t.Failed() {
			return
		}
	}
}

// Nothing is left of the allocation, whatever was in progress when the agent was killed.
func TestAllocStoppedDuringAgentDowntimeIsCleanedUp(t *testing.T) {
	var points []string
	away := func(t *testing.T, dieAt int) {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.start(dieAt)
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
			sleep(2 * time.Second)
			n.stop()
			if dieAt == 0 {
				points = n.points
			}
			w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			n = w.start(0)
			defer n.stop()
			sleep(10 * time.Second)
			if got := w.alloc(a.ID).ClientStatus; got != cluster.ClientComplete || len(w.known()) != 0 {
				t.Errorf("killed at %d (%s): %v, left %v; want complete, none", dieAt, points[max(dieAt, 1)-1], got, w.known())
			}
		})
	}
	away(t, 0)
	for i := range points {
		away(t, i+1)
	}
}

// After a reboot at any crash point, tasks run again without using up a restart attempt.
func TestTasksRestartAfterReboot(t *testing.T) {
	var points int
	reboot := func(t *testing.T, dieAt int) {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			n := w.start(dieAt)
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
				j.TaskGroups[0].Tasks[0].RestartPolicy.Attempts = 0
			}, "web"), nil)
			sleep(2 * time.Second)
			n.stop()
			points = len(n.points)
			w.reboot("boot-2")
			n = w.start(0)
			defer n.stop()
			sleep(2 * time.Second)
			got := w.alloc(a.ID)
			web := taskState(t, got, "web")
			if len(w.running()) != 1 || len(w.known()) != 1 || web.Restarts != 0 || got.ClientStatus != cluster.ClientRunning {
				t.Errorf("killed at %d: running %v, known %v, %d restarts, %v, %s; want 1 running task, no restarts", dieAt, w.running(), w.known(), web.Restarts, got.ClientStatus, eventTypes(web))
			}
		})
	}
	reboot(t, 0)
	for i := range points {
		reboot(t, i+1)
	}
}

// A reboot empties scratch volumes in memory, so the prestart tasks that may have filled them run again.
// Those of a pod always do.
func TestPrestartTasksAfterReboot(t *testing.T) {
	again := []string{"init", "web", "init", "web"}
	for group, want := range map[string][]string{"plain": {"init", "web", "web"}, "memory": again, "pod": again} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			w.scripts["init"] = func(int) taskScript { return taskScript{runFor: time.Second} }
			n := w.start(0)
			w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
				j.TaskGroups[0].ScratchVolumes = []cluster.ScratchVolume{{Name: "config", Memory: group == "memory"}}
				j.TaskGroups[0].Pod = group == "pod"
				j.TaskGroups[0].Tasks[1].Lifecycle = &cluster.Lifecycle{Hook: cluster.HookPrestart}
			}, "web", "init"), nil)
			sleep(5 * time.Second)
			n.stop()
			w.reboot("boot-2")
			n = w.start(0)
			defer n.stop()
			sleep(5 * time.Second)
			if got := w.startedNames(); !slices.Equal(got, want) {
				t.Errorf("%s: started %v, want %v", group, got, want)
			}
		})
	}
}

// A power loss can drop the newest attempt from the journal. Its remains at the driver must not be
// taken for the next attempt.
func TestUnjournaledAttemptIsNotReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["web"] = func(attempt int) taskScript {
			if attempt == 1 {
				return taskScript{runFor: time.Second, exit: driver.Exit{Code: 1}}
			}
			return taskScript{}
		}
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, nil, "web"), nil)
		sleep(1100 * time.Millisecond) // the first attempt has exited, the second has not started
		n.stop()
		w.startProcess(a.ID.String()+"/web/2", taskScript{})
		w.reboot("boot-2")
		n = w.start(0)
		defer n.stop()
		sleep(5 * time.Second)
		if got := w.running(); len(got) != 1 || got[0] != a.ID.String()+"/web/3" || !slices.Equal(w.known(), got) {
			t.Errorf("running %v, known %v; want only attempt 3", got, w.known())
		}
		if web := taskState(t, w.alloc(a.ID), "web"); web.Restarts != 1 || web.Failed {
			t.Errorf("got %+v, want 1 restart and no failure", web)
		}
	})
}

func TestExitDuringAgentDowntimeKeepsTimeAndCode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["work"] = func(int) taskScript { return taskScript{runFor: 10 * time.Second, exit: driver.Exit{Code: 42}} }
		start := time.Now()
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, nil, "work"), nil)
		sleep(time.Second)
		n.stop()
		sleep(time.Hour)
		n = w.start(0)
		defer n.stop()
		sleep(500 * time.Millisecond)
		work := taskState(t, w.alloc(a.ID), "work")
		end := work.Events[len(work.Events)-2]
		if end.Type != cluster.EventTerminated || end.Details.ExitCode != 42 || time.Unix(0, end.Time).Sub(start).Round(time.Second) != 10*time.Second {
			t.Errorf("%s: %+v, %v; want exit code 42 after 10s", eventTypes(work), end, time.Unix(0, end.Time).Sub(start))
		}
	})
}

// The driver has lost the task.
func TestUnobservedExitCountsAsFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, nil, "work"), nil)
		sleep(time.Second)
		n.stop()
		w.mu.Lock()
		clear(w.tasks)
		w.mu.Unlock()
		n = w.start(0)
		defer n.stop()
		sleep(5 * time.Second)
		work := taskState(t, w.alloc(a.ID), "work")
		if work.Restarts != 1 || len(w.running()) != 1 {
			t.Errorf("got %s, running %v; want 1 restart and 1 running task", eventTypes(work), w.running())
		}
	})
}

// sweepStep returns the distance between the crash points or seeds that a test tries. `make test-all`
// tries them all.
func sweepStep() int {
	if testing.Short() {
		return 4
	}
	return 1
}
