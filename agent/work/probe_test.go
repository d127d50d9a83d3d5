package work

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// execProbe returns a probe with the default settings that runs a command.
func execProbe(command string, args ...string) *cluster.Probe {
	return &cluster.Probe{Type: cluster.ProbeExec, Command: command, Args: args,
		Interval: 10 * time.Second, Timeout: time.Second, SuccessThreshold: 1, FailureThreshold: 3}
}

// probeCommands decides the results of commands in tasks. A command exits with 1 unless it has a result.
type probeCommands struct{ results sync.Map }

func newProbeCommands(w *testEnv) *probeCommands {
	c := new(probeCommands)
	w.onExec = func(ctx context.Context, e driver.ExecRequest) (driver.Exit, error) {
		result, known := c.results.Load(e.Command[0])
		switch {
		case !known:
			fmt.Fprintln(e.Stderr, "cannot", strings.Join(e.Command, " "))
			return driver.Exit{Code: 1}, nil
		case result == context.DeadlineExceeded:
			return driver.Exit{}, blockUntilKilled(ctx)
		}
		err, _ := result.(error)
		return driver.Exit{}, err
	}
	return c
}

func (c *probeCommands) pass(command string) { c.results.Store(command, nil) }
func (c *probeCommands) fail(command string) { c.results.Delete(command) }

// runsOf returns how often a command has run.
func (e *testEnv) runsOf(command string) (n int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, line := range e.execs {
		if strings.HasPrefix(line, command+":") {
			n++
		}
	}
	return n
}

func (e *testEnv) startsAndExits() string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return strings.Join(e.timeline, " ")
}

// probeSummary lists the API's status of each probe.
func probeSummary(n *testAgent, a *cluster.Allocation) string {
	var all []string
	for _, s := range n.node.runner(a.ID).checkStatuses() {
		if s.IsProbe() {
			all = append(all, s.Task+" "+strings.TrimSuffix(s.Check, "_probe")+" "+s.Status)
		}
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// withAllProbes gives the first task the probes start, ready and live, and each task a service.
func withAllProbes(j *cluster.Job) {
	g := &j.TaskGroups[0]
	t := &g.Tasks[0]
	t.StartupProbe, t.ReadinessProbe, t.LivenessProbe = execProbe("start"), execProbe("ready"), execProbe("live")
	for i := range g.Tasks {
		g.Tasks[i].Services = []cluster.Service{{Name: g.Tasks[i].Name}}
	}
}

func TestProbesDecideReadinessAndRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		commands := newProbeCommands(w)
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withAllProbes, "web", "other"), nil)
		expect := func(when string, ready bool, probes string) {
			t.Helper()
			got := w.alloc(a.ID)
			if got.TasksReady() != ready || got.Passing != map[bool]uint64{true: 3}[ready] || probeSummary(n, a) != probes {
				t.Fatalf("%s: ready %v, passing %b, probes %q; want %v and %q", when, got.TasksReady(), got.Passing, probeSummary(n, a), ready, probes)
			}
		}
		sleep(25 * time.Second)
		expect("starting", false, "web liveness pending, web readiness pending, web startup pending")
		if w.runsOf("ready")+w.runsOf("live") != 0 {
			t.Fatal("the startup probe has not held back the others")
		}
		commands.pass("start")
		commands.pass("live")
		sleep(time.Minute)
		expect("started", false, "web liveness success, web readiness failure, web startup success")
		if health := w.alloc(a.ID).Health; health != cluster.HealthUnknown {
			t.Fatalf("health before it is ready = %d, want it undecided", health)
		}
		commands.fail("start")
		commands.pass("ready")
		sleep(25 * time.Second)
		expect("ready", true, "web liveness success, web readiness success, web startup success")
		if health := w.alloc(a.ID).Health; health != cluster.HealthHealthy {
			t.Fatalf("health once it is ready = %d, want healthy", health)
		}

		commands.fail("ready")
		sleep(19 * time.Second)
		expect("below the failure threshold", true, "web liveness success, web readiness success, web startup success")
		sleep(12 * time.Second)
		expect("unready", false, "web liveness success, web readiness failure, web startup success")
		commands.pass("ready")
		commands.fail("live")
		sleep(19 * time.Second)
		expect("liveness tests fail", true, "web liveness success, web readiness success, web startup success")
		sleep(15 * time.Second)
		expect("restarted", false, "web liveness pending, web readiness pending, web startup pending")
		if got := w.startsAndExits(); !strings.HasSuffix(got, " -web +web") || strings.Contains(got, "-other") || len(w.sentSignals()) != 1 {
			t.Errorf("tasks: %s, signals %q; want one graceful restart of web", got, w.sentSignals())
		}
		for _, want := range []string{"The readiness probe failed: cannot ready", "The readiness probe passes", "The liveness probe failed: cannot live"} {
			if got := eventMessages(taskState(t, w.alloc(a.ID), "web").Events); !strings.Contains(got, want) {
				t.Errorf("no event %q in\n%s", want, got)
			}
		}
	})
}

func TestFailedStartupProbeFailsTaskWithoutRestarts(t *testing.T) {
	for _, jobType := range []string{cluster.JobTypeService, cluster.JobTypeSystem, cluster.JobTypeBatch} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			newProbeCommands(w)
			w.store(variableLookup("m", map[string]string{"token": "very-secret"}))
			n := w.start(0)
			defer n.stop()
			a := w.putAlloc(testAlloc(1, jobType, func(j *cluster.Job) {
				task := &j.TaskGroups[0].Tasks[0]
				task.Secrets = []cluster.Secret{{Name: "m", Provider: "nomad", Path: "m"}}
				task.StartupProbe, task.RestartPolicy.Attempts = execProbe("login", "${secret.m.token}"), 0
				task.StartupProbe.InitialDelay = time.Minute
			}, "web"), nil)
			sleep(59 * time.Second)
			if runs := w.runsOf("login very-secret"); runs != 0 {
				t.Fatalf("%s: %d tests during the initial delay", jobType, runs)
			}
			sleep(29 * time.Second)
			if len(w.running()) != 1 || w.runsOf("login very-secret") == 0 {
				t.Fatalf("%s: before three intervals have passed, running %v and commands %q", jobType, w.running(), w.execs)
			}
			sleep(5 * time.Second)
			got := w.alloc(a.ID)
			if events := eventMessages(taskState(t, got, "web").Events); got.ClientStatus != cluster.ClientFailed || !strings.Contains(events, "The startup probe failed: cannot login ${secret.m.token}") {
				t.Errorf("%s: status %s, want failed with the redacted output; events:\n%s", jobType, got.ClientStatus, events)
			}
		})
	}
}

func TestLivenessProbeCountsOnlyFailuresOfTheTask(t *testing.T) {
	for result, restarts := range map[error]bool{
		errors.New("the engine does not respond"): false,
		driver.Invalidf("no such program"):        true,
		context.DeadlineExceeded:                  true,
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			newProbeCommands(w).results.Store("live", result)
			defer w.start(0).stop()
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) { j.TaskGroups[0].Tasks[0].LivenessProbe = execProbe("live") }, "web"), nil)
			sleep(45 * time.Second)
			if got := taskState(t, w.alloc(a.ID), "web").Restarts; got > 0 != restarts {
				t.Errorf("%v: %d restarts", result, got)
			}
		})
	}
}

func TestAgentRestartKeepsAllocReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		commands := newProbeCommands(w)
		for _, command := range []string{"start", "ready", "live"} {
			commands.pass(command)
		}
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withAllProbes, "web"), nil)
		sleep(time.Minute)
		n.stop()
		commands.fail("start")
		commands.fail("ready") // for fewer tests than its threshold
		reports := len(w.reported)
		n = w.start(0)
		defer n.stop()
		sleep(15 * time.Second)
		commands.pass("ready")
		sleep(time.Minute)
		for _, u := range w.reported[reports:] {
			if u.Passing != 1 || u.TaskStates[0].NotReady || u.TaskStates[0].Starting {
				t.Errorf("the new agent reported %+v", u)
			}
		}
		if got := probeSummary(n, a); got != "web liveness success, web readiness success, web startup success" || w.startsAndExits() != "+web" || w.runsOf("start") != 1 {
			t.Errorf("probes %q, tasks %q, %d startup tests; want no change", got, w.startsAndExits(), w.runsOf("start"))
		}
	})
}

// A task that crashes until its database is up still becomes healthy, and one that is never ready does not.
func TestDeploymentWaitsForReadiness(t *testing.T) {
	for ready, want := range map[bool]cluster.HealthStatus{true: cluster.HealthHealthy, false: cluster.HealthUnhealthy} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			w.checkResult = func(cluster.Check) string {
				return map[bool]string{true: cluster.CheckSuccess, false: cluster.CheckFailure}[ready]
			}
			w.scripts["web"] = func(attempt int) taskScript {
				if attempt <= 2 {
					return taskScript{runFor: 3 * time.Second, exit: driver.Exit{Code: 1}}
				}
				return taskScript{}
			}
			defer w.start(0).stop()
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
				p := execProbe("")
				p.Type, p.Port = cluster.CheckTCP, 80
				j.TaskGroups[0].Tasks[0].ReadinessProbe = p
			}, "web"), func(a *cluster.Allocation) { a.DeploymentID = cluster.ID{7} })
			sleep(4 * time.Minute)
			if got := w.alloc(a.ID).Health; got == cluster.HealthUnhealthy {
				t.Errorf("ready %v: unhealthy before healthy_deadline", ready)
			}
			sleep(2 * time.Minute)
			if got := w.alloc(a.ID).Health; got != want {
				t.Errorf("ready %v: health = %d, want %d", ready, got, want)
			}
		})
	}
}

// withPrestartOrder runs all tasks but the last one after another. Those named side… are sidecars.
func withPrestartOrder(j *cluster.Job) {
	tasks := j.TaskGroups[0].Tasks
	for i := range tasks[:len(tasks)-1] {
		tasks[i].Lifecycle = &cluster.Lifecycle{Hook: cluster.HookPrestart, Order: i + 1, Sidecar: strings.HasPrefix(tasks[i].Name, "side")}
	}
}

func TestPrestartOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		commands := newProbeCommands(w)
		failsOnce := func(attempt int) taskScript {
			return taskScript{runFor: time.Second, exit: driver.Exit{Code: max(0, 2-attempt)}}
		}
		w.scripts["first"] = func(int) taskScript { return taskScript{runFor: time.Second} }
		w.scripts["second"], w.scripts["main"] = failsOnce, failsOnce
		w.scripts["side2"] = func(int) taskScript { return taskScript{ignoresSignals: true} }
		n := w.start(0)
		a := w.putAlloc(testAlloc(1, cluster.JobTypeBatch, func(j *cluster.Job) {
			withPrestartOrder(j)
			j.TaskGroups[0].Tasks[1].StartupProbe = execProbe("start")
		}, "first", "side1", "second", "side2", "main"), nil)
		sleep(10 * time.Second)
		n.stop()
		defer w.start(0).stop()
		sleep(10 * time.Second)
		if got := w.startsAndExits(); got != "+first -first +side1" {
			t.Fatalf("before the sidecar has started: %s", got)
		}
		commands.pass("start")
		sleep(time.Minute)
		const want = "+first -first +side1 +second -second +second -second +side2 +main -main +main -main -side2 -side1"
		if got := w.startsAndExits(); got != want || w.alloc(a.ID).ClientStatus != cluster.ClientComplete {
			t.Errorf("status %s after\n%s\nwant complete after\n%s", w.alloc(a.ID).ClientStatus, got, want)
		}
	})
}
