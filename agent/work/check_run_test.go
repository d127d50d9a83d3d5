package work

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/work/internal/probe"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
)

// allocWithCheck returns an allocation whose group service has the check.
func allocWithCheck(check cluster.Check, edit func(*cluster.TaskGroup)) *cluster.Allocation {
	check.Type, check.Interval, check.Timeout = "tcp", 10*time.Second, time.Second
	return testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		j.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http", Checks: []cluster.Check{check}}}
		if edit != nil {
			edit(&j.TaskGroups[0])
		}
	}, "web", "side")
}

func TestCheckThresholdsControlPassing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		setResult := func(status string) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.checkResult = func(cluster.Check) string { return status }
		}
		setResult(cluster.CheckFailure)
		n := w.start(0)
		defer func() { n.stop() }()
		a := w.putAlloc(allocWithCheck(cluster.Check{InitialStatus: "passing", FailuresBeforeCritical: 2, SuccessBeforePassing: 2}, nil), nil)
		for _, step := range []struct {
			after    time.Duration
			passing  uint64
			wantText string // the check's result from then on
			restart  bool   // restart the agent afterwards
		}{
			{after: 5 * time.Second, passing: 1},                                  // not run yet
			{after: 10 * time.Second, passing: 1},                                 // failed once
			{after: 10 * time.Second, passing: 0, wantText: cluster.CheckSuccess}, // twice
			{after: 10 * time.Second, passing: 0},
			{after: 10 * time.Second, passing: 1, wantText: cluster.CheckFailure, restart: true},
			{after: 5 * time.Second, passing: 1}, // the next agent runs it immediately
			{after: 10 * time.Second, passing: 0},
		} {
			sleep(step.after)
			if got := w.alloc(a.ID).Passing; got != step.passing {
				t.Fatalf("%+v: passing %b, want %b", step, got, step.passing)
			}
			if step.wantText != "" {
				setResult(step.wantText)
			}
			if step.restart {
				n.stop()
				n = w.start(0)
			}
		}
	})
}

// A failing check restarts the task that it names, until the restart policy is exhausted.
func TestFailingCheckRestartsTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.checkResult = func(cluster.Check) string { return cluster.CheckFailure }
		n := w.start(0)
		defer n.stop()
		check := cluster.Check{Name: "alive", TaskName: "web", CheckRestart: &cluster.CheckRestart{Limit: 3, Grace: 5 * time.Second}}
		a := w.putAlloc(allocWithCheck(check, func(g *cluster.TaskGroup) { g.Tasks[0].RestartPolicy.Attempts = 1 }), nil)
		sleep(24 * time.Second)
		if got := w.started(); len(got) != 2 {
			t.Fatalf("restarted too early: %v", got)
		}
		sleep(15 * time.Second)
		got := taskState(t, w.alloc(a.ID), "web")
		if want := "Received, Task Setup, Started, Restart Signaled, Killing, Terminated, Restarting, Started"; eventTypes(got) != want || got.Restarts != 1 {
			t.Fatalf("web: %s, %d restarts; want %s and 1 restart", eventTypes(got), got.Restarts, want)
		}
		if text := got.Events[3].DisplayMessage(); text != `Check "alive" of service "web" is failing: as it is told` {
			t.Errorf("restart reason = %q, want the failing check and its output", text)
		}
		if got := taskState(t, w.alloc(a.ID), "side"); got.Restarts != 0 {
			t.Errorf("the other task is restarted: %s", eventTypes(got))
		}
		sleep(time.Minute)
		got = taskState(t, w.alloc(a.ID), "web")
		if !got.Failed || !strings.HasSuffix(eventTypes(got), "Restart Signaled, Killing, Terminated, Not Restarting") || w.alloc(a.ID).ClientStatus != cluster.ClientFailed {
			t.Errorf("web after the second failure: %s, want a failed task and allocation", eventTypes(got))
		}
	})
}

// A group service's check that names no task restarts all tasks.
func TestFailingGroupCheckRestartsAllTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(allocWithCheck(cluster.Check{CheckRestart: &cluster.CheckRestart{Limit: 1, Grace: time.Second}}, nil), nil)
		sleep(time.Minute)
		if got := w.started(); len(got) != 2 {
			t.Fatalf("restarted while the check passes: %v", got)
		}
		failed := false
		w.mu.Lock()
		w.checkResult = func(cluster.Check) string {
			if failed {
				return cluster.CheckSuccess
			}
			failed = true
			return cluster.CheckFailure
		}
		w.mu.Unlock()
		sleep(time.Minute)
		for _, name := range []string{"web", "side"} {
			if got := taskState(t, w.alloc(a.ID), name); got.Restarts != 1 || got.State != cluster.TaskRunning {
				t.Errorf("%s: %s, want running after 1 restart", name, eventTypes(got))
			}
		}
		if w.alloc(a.ID).Passing != 1 {
			t.Error("the service is not passing after the restart")
		}
	})
}

// A script's exit status decides the result, and a script that hangs is killed.
func TestScriptCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0)
		defer n.stop()
		var exit driver.Exit
		lastMessage, hangs, ended := "", false, 0
		w.onExec = func(ctx context.Context, e driver.ExecRequest) (driver.Exit, error) {
			w.mu.Lock()
			text, status, stays := lastMessage, exit, hangs
			w.mu.Unlock()
			if stays {
				<-ctx.Done()
				w.mu.Lock()
				ended++
				w.mu.Unlock()
				return driver.Exit{}, ctx.Err()
			}
			fmt.Fprint(e.Stdout, text)
			return status, nil
		}
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			j.TaskGroups[0].Tasks[0].Env = map[string]string{"K": "v"}
			j.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http", TaskName: "web", Checks: []cluster.Check{{Type: "script", Command: "test",
				Args: []string{"${K}", "$K"}, Interval: 10 * time.Second, Timeout: 5 * time.Second}},
				Address: "10.0.0.1", Weights: &cluster.ServiceWeights{Passing: 10, Warning: 2}}}
		}, "web", "side"), nil)
		for _, c := range []struct {
			exit     driver.Exit
			wantText string
			hangs    bool
			passing  uint64
			status   string
			output   string
		}{
			{driver.Exit{}, "", false, 1, cluster.CheckSuccess, "nomad: script ok"},
			{driver.Exit{Code: 1}, "so so\n", false, 1, cluster.CheckWarning, "so so"},
			{driver.Exit{Code: 2}, "", false, 0, cluster.CheckFailure, "nomad: exited with status 2"},
			{driver.Exit{}, strings.Repeat("x", 1<<20), false, 1, cluster.CheckSuccess, strings.Repeat("x", probe.MaxOutput)},
			{driver.Exit{Signal: 9}, "", false, 0, cluster.CheckFailure, "nomad: killed by signal 9"},
			{driver.Exit{}, "", true, 0, cluster.CheckFailure, "nomad: test timed out after 5s"},
		} {
			w.mu.Lock()
			exit, lastMessage, hangs = c.exit, c.wantText, c.hangs
			w.mu.Unlock()
			sleep(20 * time.Second)
			for _, state := range n.node.runner(a.ID).checkStatuses() {
				if state.Status != c.status || state.Output != c.output || w.alloc(a.ID).Passing != c.passing {
					t.Errorf("%+v: %s, %.100q, passing %b; want %s, %.100q, %b", c.exit, state.Status, state.Output, w.alloc(a.ID).Passing, c.status, c.output, c.passing)
				}
			}
			weight := uint16(10)
			if c.status == cluster.CheckWarning {
				weight = 2
			}
			if got := n.node.Endpoints(); len(got) != 1 || got[0].Weight != weight {
				t.Errorf("%+v: the endpoints are %+v, want weight %d", c.exit, got, weight)
			}
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if ended == 0 || w.execs[0] != "test v $K: K=v" {
			t.Errorf("%d execs were ended, the first was %q; want at least 1 and \"test v $K: K=v\"", ended, w.execs[0])
		}
	})
}

// Without checks in the job, an allocation's health follows its containers' own health.
func TestDriverHealthUsedWithoutChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.Drivers["docker"] = c.Drivers["fake"] })
		defer func() { n.stop() }()
		setResult := func(status string, err error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.driverHealth = func(string) (driver.Health, error) {
				return driver.Health{Status: status, Output: "by itself"}, err
			}
		}
		contained := func(name string, checks ...cluster.Check) cluster.ID {
			return w.putAlloc(testAlloc(name[0], cluster.JobTypeService, func(j *cluster.Job) {
				j.ID = name
				j.TaskGroups[0].Tasks[0].Driver = "docker"
				j.TaskGroups[0].Services = []cluster.Service{{Name: name, PortLabel: "http", Checks: checks}}
			}, name), func(a *cluster.Allocation) { a.DeploymentID = cluster.ID{5} }).ID
		}
		silent := contained("silent")
		sleep(20 * time.Second)
		if a := w.alloc(silent); a.Health != cluster.HealthHealthy || len(n.node.runner(silent).checkStatuses()) != 0 {
			t.Errorf("task without driver health: %v with checks %v, want healthy and none", a.Health, n.node.runner(silent).checkStatuses())
		}
		setResult(cluster.CheckPending, nil)
		req, own := contained("asked", cluster.Check{Type: "tcp", Interval: time.Second, Timeout: time.Second}), contained("own")
		sleep(40 * time.Second)
		if a := w.alloc(req); a.Health != cluster.HealthHealthy {
			t.Errorf("task with a check: %v, want healthy", a.Health)
		}
		if a := w.alloc(own); a.Health != cluster.HealthUnknown || a.Passing != 1 {
			t.Errorf("driver health pending: %v, passing %b; want unknown, 1", a.Health, a.Passing)
		}
		n.stop()
		n = w.start(0, func(c *Config) { c.Drivers["docker"] = c.Drivers["fake"] })
		setResult(cluster.CheckSuccess, nil)
		sleep(8 * time.Second)
		setResult("", driver.ErrUnknown) // the engine lost the container, or is down
		sleep(8 * time.Second)
		if a := w.alloc(own); a.Health != cluster.HealthHealthy {
			t.Errorf("after a healthy report and an agent restart: %v, want healthy", a.Health)
		}
		setResult(cluster.CheckFailure, nil)
		sleep(10 * time.Second)
		for _, state := range n.node.runner(own).checkStatuses() {
			if state.Status != cluster.CheckFailure || state.Task != "own" || state.Output != "by itself" || w.alloc(own).Passing != 1 {
				t.Errorf("after an unhealthy report: %+v, passing %b; want the driver's failure and 1", state, w.alloc(own).Passing)
			}
		}
		reported := func(message string, code cluster.CauseCode, displayed string) {
			t.Helper()
			events := w.alloc(own).TaskStates[0].Events
			last := events[len(events)-1]
			if last.DisplayMessage() != displayed || *last.Details != (cluster.EventDetails{Message: message, Cause: code}) {
				t.Errorf("the last event is %q with %+v, want %q, stored as %q with the code %s", last.DisplayMessage(), last.Details, displayed, message, code)
			}
		}
		reported(cluster.HealthcheckFails, cluster.CauseCheckFailing, "The image's HEALTHCHECK is failing")
		setResult(cluster.CheckPending, nil) // the engine reports it as starting again
		sleep(10 * time.Second)
		setResult(cluster.CheckSuccess, nil)
		sleep(10 * time.Second)
		reported(cluster.HealthcheckPasses, cluster.CauseNone, "The image's HEALTHCHECK is passing again")
	})
}

// The node may have to run an image's health check itself. Any non-zero status is a failure, and
// the image sets the number of retries.
func TestImageHealthCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		n := w.start(0, func(c *Config) { c.Drivers["docker"] = c.Drivers["fake"] })
		defer func() { n.stop() }()
		code := 1
		w.imageCheckGrace = 20 * time.Second
		w.imageCheck = &cluster.Check{Type: cluster.CheckScript, Command: "ask", Args: []string{"${node.unique.name}"}, Interval: 10 * time.Second, Timeout: time.Second, FailuresBeforeCritical: 3}
		w.onExec = func(context.Context, driver.ExecRequest) (driver.Exit, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			return driver.Exit{Code: code}, nil
		}
		id := w.putAlloc(testAlloc('a', cluster.JobTypeService, func(j *cluster.Job) { j.TaskGroups[0].Tasks[0].Driver = "docker" }, "a"),
			func(a *cluster.Allocation) { a.DeploymentID = cluster.ID{5} }).ID
		for _, c := range []struct {
			code   int
			wait   time.Duration
			status string
			health cluster.HealthStatus
		}{
			{1, 15 * time.Second, cluster.CheckPending, cluster.HealthUnknown}, // within the image's start period
			{1, 40 * time.Second, cluster.CheckFailure, cluster.HealthUnknown},
			{0, 40 * time.Second, cluster.CheckSuccess, cluster.HealthHealthy},
			{1, 15 * time.Second, cluster.CheckSuccess, cluster.HealthHealthy},
			{1, 30 * time.Second, cluster.CheckFailure, cluster.HealthHealthy},
		} {
			w.mu.Lock()
			code = c.code
			w.mu.Unlock()
			sleep(c.wait)
			all := n.node.runner(id).checkStatuses()
			for _, state := range all {
				if state.Status != c.status {
					t.Errorf("%+v: check = %+v, want status %v", c, state, c.status)
				}
			}
			if a := w.alloc(id); len(all) != 1 || a.Health != c.health {
				t.Errorf("%+v: %d checks, health %v; want 1, %v", c, len(all), a.Health, c.health)
			}
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if !strings.HasPrefix(w.execs[0], "ask ${node.unique.name}:") {
			t.Errorf("the image's command was interpolated: %q", w.execs[0])
		}
	})
}

func TestCheckRestartWaitsForBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.checkResult = func(cluster.Check) string { return cluster.CheckFailure }
		n := w.start(0, func(c *Config) { c.VolumeDir = w.dir + "/volumes" })
		defer n.stop()
		v := n.makeVolume(cluster.Volume{ID: cluster.ID{7}, Namespace: "default", Name: "data"})
		a := allocWithCheck(cluster.Check{TaskName: "web", CheckRestart: &cluster.CheckRestart{Limit: 1, Grace: 5 * time.Second}}, nil)
		dataJob(a.Job)
		w.putAlloc(a, nil)
		sleep(3 * time.Second)
		thaw, err := n.node.volumes.Freeze(t.Context(), v)
		if err != nil {
			t.Fatal(err)
		}
		events := func() string {
			sleep(20 * time.Second)
			return eventTypes(taskState(t, w.alloc(a.ID), "web"))
		}
		if got := events(); strings.Contains(got, "Restart") {
			t.Errorf("events during the pause = %s, want no restart", got)
		}
		if err := thaw(); err != nil {
			t.Fatal(err)
		}
		if got := events(); !strings.Contains(got, "Restart") {
			t.Errorf("events after the pause = %s, want a restart", got)
		}
	})
}
