package work

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/testhost"
)

// withLifecycleHooks sets each task's lifecycle by its name. "setup" is prestart, "proxy" a
// prestart sidecar, "notify" poststart, "agent" a poststart sidecar, "clean" poststop and "lead"
// the leader. All others are main tasks.
func withLifecycleHooks(j *cluster.Job) {
	lives := map[string]cluster.Lifecycle{"setup": {Hook: cluster.HookPrestart}, "proxy": {Hook: cluster.HookPrestart, Sidecar: true},
		"notify": {Hook: cluster.HookPoststart}, "agent": {Hook: cluster.HookPoststart, Sidecar: true}, "clean": {Hook: cluster.HookPoststop}}
	for i := range j.TaskGroups[0].Tasks {
		t := &j.TaskGroups[0].Tasks[i]
		if life, ok := lives[t.Name]; ok {
			t.Lifecycle = &life
		}
		t.Leader = t.Name == "lead"
	}
}

// Each case gives the states of a group's tasks, and the steps that must follow.
func TestLifecycleStartAndStopOrder(t *testing.T) {
	for _, c := range []struct {
		name  string
		want  desiredState
		tasks string // name=state: idle, starts, runs, ends (stopping), gone, failed
		steps string // the next step of each task that has one
	}{
		{"the beginning", desiredState{}, "web=idle setup=idle proxy=idle notify=idle agent=idle clean=idle", "setup begins, proxy begins"},
		{"prestart task is running", desiredState{}, "web=idle setup=runs proxy=runs notify=idle clean=idle", ""},
		{"the sidecar does not run yet", desiredState{}, "web=idle setup=gone proxy=starts", "proxy starts"},
		{"prestart tasks are done", desiredState{}, "web=idle db=idle setup=gone proxy=runs notify=idle agent=idle clean=idle", "web begins, db begins"},
		{"prestart task failed", desiredState{}, "web=idle setup=failed proxy=runs notify=idle clean=idle", "web finishes, proxy ends, notify finishes"},
		{"one main task runs", desiredState{}, "web=runs db=idle setup=gone notify=idle agent=idle", "db begins"},
		{"the main tasks run", desiredState{}, "web=runs db=runs setup=gone notify=idle agent=idle clean=idle", "notify begins, agent begins"},
		{"a main task is done, the other runs", desiredState{}, "web=gone db=runs notify=idle proxy=runs", "notify begins"},
		{"the main tasks are done", desiredState{}, "web=gone proxy=runs notify=gone agent=runs clean=idle", "proxy ends, agent ends"},
		{"main tasks done, poststart task running", desiredState{}, "web=gone proxy=runs notify=runs clean=idle", ""},
		{"the main task is done, a sidecar waits for its restart", desiredState{}, "web=gone proxy=idle", "proxy finishes"},
		{"a sidecar is gone while the main task waits for its restart", desiredState{}, "web=idle proxy=idle", "proxy begins"},
		{"all tasks exited", desiredState{}, "web=gone proxy=gone clean=idle", "clean begins"},
		{"all tasks exited, one failed", desiredState{}, "web=failed proxy=gone clean=idle", "clean begins"},
		{"all tasks exited, stop requested", desiredState{Stop: true}, "web=gone proxy=gone clean=idle", "clean begins"},
		{"all tasks exited, another allocation is stopping", desiredState{Stop: true, Blocked: true}, "web=gone clean=idle", "clean begins"},
		{"all tasks exited, urgent stop", desiredState{Stop: true, Immediate: true}, "web=gone proxy=gone clean=idle", "clean finishes"},
		{"poststop running, stop requested", desiredState{Stop: true}, "web=gone clean=runs", ""},
		{"poststop running, urgent stop", desiredState{Stop: true, Immediate: true}, "web=gone clean=runs", "clean ends"},
		{"one of two poststop tasks failed", desiredState{}, "web=gone clean=failed", ""},
		{"stop requested before any task ran", desiredState{Stop: true}, "web=idle setup=idle clean=idle", "web finishes, setup finishes"},
		{"nothing ever ran", desiredState{Stop: true}, "web=never setup=never clean=idle", "clean finishes"},
		{"stop requested", desiredState{Stop: true}, "web=runs proxy=runs notify=runs clean=idle", "web ends, proxy ends, notify ends"},
		{"main tasks stop before sidecars", desiredState{Stop: true}, "web=ends db=ends proxy=ends agent=ends clean=idle", "web signaled, db signaled"},
		{"sidecars stop after main tasks", desiredState{Stop: true}, "web=gone db=gone proxy=ends agent=ends clean=idle", "proxy signaled, agent signaled"},
		{"urgent stop of all tasks at once", desiredState{Stop: true, Immediate: true}, "lead=ends db=ends proxy=ends clean=idle", "lead signaled, db signaled, proxy signaled, clean finishes"},
		{"the leader stops first", desiredState{Stop: true}, "lead=ends db=ends proxy=ends", "lead signaled"},
		{"the leader is done", desiredState{}, "lead=gone db=runs proxy=runs notify=idle clean=idle", "db ends, proxy ends, notify finishes"},
		{"a non-leader task is done", desiredState{}, "lead=runs db=gone proxy=runs", ""},
		{"standby prepares all tasks at once", desiredState{Standby: true}, "web=idle setup=idle clean=idle", "web begins, setup begins, clean begins"},
	} {
		var names []string
		var tasks []taskRecord
		for _, text := range strings.Fields(c.tasks) {
			name, state, _ := strings.Cut(text, "=")
			names = append(names, name)
			task := taskRecord{TaskState: cluster.TaskState{Name: name}, Attempt: 1, Oldest: 1, Ran: true}
			switch state {
			case "idle":
				task.Attempt, task.Ran = 0, false
			case "starts":
				task.Stage = stageStarting
			case "runs":
				task.Stage, task.State = stageRunning, cluster.TaskRunning
			case "ends":
				task.Stage, task.State, task.Shutdown = stageRunning, cluster.TaskRunning, taskShutdown{Why: reasonStop, SignalAt: 1}
			case "never":
				task.State, task.Ran = cluster.TaskDead, false
			case "gone", "failed":
				task.State, task.Failed = cluster.TaskDead, state == "failed"
			}
			tasks = append(tasks, task)
		}
		state := allocState{allocRecord: allocRecord{Alloc: testAlloc(1, cluster.JobTypeBatch, withLifecycleHooks, names...), Tasks: tasks}, Ops: make([]pendingOp, len(tasks)), Now: 2}
		var steps []string
		for i := range tasks {
			state.Ops[i].Watching = true
			s := state.nextTaskStep(c.want, state.lifecycle(), i)
			if verb := map[stepAction]string{actNewAttempt: "begins", actStart: "starts", actBeginStop: "ends", actSignal: "signaled", actFinish: "finishes", actDestroy: "destroyed"}[s.Action]; s.Action != actWait {
				steps = append(steps, names[i]+" "+verb)
			}
		}
		if got := strings.Join(steps, ", "); got != c.steps {
			t.Errorf("%s: %s\n got %q\nwant %q", c.name, c.tasks, got, c.steps)
		}
	}
}

// Each case runs a whole allocation, and checks the order of tasks and the reported status.
func TestLifecycleScenarios(t *testing.T) {
	brief := func(int) taskScript { return taskScript{startDelay: time.Second / 8, runFor: time.Second} } // lets tasks that start at the same time come first
	fails := func(int) taskScript {
		return taskScript{startDelay: time.Second / 8, runFor: time.Second, exit: driver.Exit{Code: 7}}
	}
	for _, c := range []struct {
		name     string
		tasks    string
		scripts  map[string]func(int) taskScript
		batch    bool
		stopAt   time.Duration // 0: never
		course   string
		status   cluster.ClientStatus
		wantText string
		diaries  map[string]string // the expected last events
	}{
		{"a service that is stopped", "clean web proxy setup notify", map[string]func(int) taskScript{"setup": brief, "notify": brief, "clean": brief}, false, 10 * time.Second,
			"+proxy +setup -setup +web +notify -notify -web -proxy +clean -clean", cluster.ClientComplete, "All tasks have completed",
			map[string]string{"web": "Started, Killing, Terminated, Killed", "clean": "Started, Terminated"}},
		{"a batch job", "work proxy clean", map[string]func(int) taskScript{"work": brief, "clean": brief}, true, 0,
			"+proxy +work -work -proxy +clean -clean", cluster.ClientComplete, "All tasks have completed",
			map[string]string{"proxy": "Started, Main Tasks Dead, Killing, Terminated, Killed"}},
		{"a leader", "side lead proxy", map[string]func(int) taskScript{"lead": brief}, true, 0,
			"+proxy +side +lead -lead -side -proxy", cluster.ClientComplete, "All tasks have completed",
			map[string]string{"side": "Started, Leader Task Dead, Killing, Terminated, Killed"}},
		{"prestart task fails", "web setup proxy clean", map[string]func(int) taskScript{"setup": fails, "clean": brief}, false, 0,
			"+proxy +setup -setup +setup -setup +setup -setup +setup -setup -proxy +clean -clean", cluster.ClientFailed, `Failed tasks: the prestart task "setup": Exit Code: 7`,
			map[string]string{"web": "Received", "proxy": "Started, Sibling Task Failed, Killing, Terminated, Killed"}},
		{"poststop task fails at first", "work clean", map[string]func(int) taskScript{"work": brief, "clean": func(attempt int) taskScript {
			return taskScript{runFor: time.Second, exit: driver.Exit{Code: 2 - min(attempt, 2)}}
		}}, true, 0, "+work -work +clean -clean +clean -clean", cluster.ClientComplete, "All tasks have completed", nil},
		{"sidecar restarts after a successful exit", "work proxy", map[string]func(int) taskScript{"work": func(int) taskScript { return taskScript{runFor: 5 * time.Second} },
			"proxy": func(attempt int) taskScript {
				return taskScript{runFor: 2 * time.Second * time.Duration(attempt*attempt)}
			}}, true, 0,
			"+proxy +work -proxy +proxy -work -proxy", cluster.ClientComplete, "All tasks have completed", nil},
		{"stopped during prestart", "web setup clean", map[string]func(int) taskScript{"clean": brief}, false, time.Second,
			"+setup -setup +clean -clean", cluster.ClientComplete, "All tasks have completed", map[string]string{"web": "Received"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestEnv(t)
			w.scripts = c.scripts
			n := w.start(0)
			defer n.stop()
			kind := cluster.JobTypeService
			if c.batch {
				kind = cluster.JobTypeBatch
			}
			a := w.putAlloc(testAlloc(1, kind, withLifecycleHooks, strings.Fields(c.tasks)...), nil)
			if c.stopAt > 0 {
				sleep(c.stopAt)
				w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
			}
			sleep(time.Minute)
			got := w.alloc(a.ID)
			if course := strings.Join(w.timeline, " "); course != c.course {
				t.Errorf("%s:\n got %s\nwant %s", c.name, course, c.course)
			}
			if got.ClientStatus != c.status || got.Details().ClientDescription != c.wantText || len(w.known()) != 0 {
				t.Errorf("%s: %v, %q, left %v; want %v, %q, none", c.name, got.ClientStatus, got.Details().ClientDescription, w.known(), c.status, c.wantText)
			}
			for task, end := range c.diaries {
				if s := eventTypes(taskState(t, got, task)); !strings.HasSuffix(s, end) {
					t.Errorf("%s: %s: %s, want suffix %q", c.name, task, s, end)
				}
			}
		})
	}
}

// Restarting all tasks also reruns prestart tasks, never while a main task is running.
func TestRestartAllKeepsLifecycleOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		brief := func(int) taskScript { return taskScript{runFor: time.Second} }
		w.scripts = map[string]func(int) taskScript{"setup": brief, "notify": brief, "web": func(int) taskScript { return taskScript{ignoresSignals: true} }}
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withLifecycleHooks, "web", "setup", "proxy", "notify", "clean"), nil)
		sleep(10 * time.Second)
		for _, all := range []bool{false, true} {
			w.timeline = nil
			run := n.node.runner(a.ID)
			if err := run.call(t.Context(), func() error { return run.restartTasks("", "", all, false) }); err != nil {
				t.Fatal(err)
			}
			sleep(20 * time.Second)
			want := "-proxy +proxy -web +web"
			if all {
				want = "-proxy +proxy -web +setup -setup +web +notify -notify"
			}
			if got := strings.Join(w.timeline, " "); got != want || w.alloc(a.ID).ClientStatus != cluster.ClientRunning {
				t.Errorf("all %v: %s, want %s and a running allocation", all, got, want)
			}
		}
	})
}

// A deployment waits for long-running tasks, but not for completed or poststop tasks.
func TestHealthWithLifecycleHooks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["setup"] = func(int) taskScript { return taskScript{runFor: 20 * time.Second} }
		w.scripts["notify"] = func(int) taskScript { return taskScript{runFor: time.Second} }
		n := w.start(0)
		defer n.stop()
		a := w.putAlloc(testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
			withLifecycleHooks(j)
			j.TaskGroups[0].Update.MinHealthyTime = 10 * time.Second
			j.TaskGroups[0].Services = []cluster.Service{{Name: "web", PortLabel: "http", Checks: []cluster.Check{{Type: "tcp", Interval: time.Second, Timeout: time.Second}}}}
		}, "web", "setup", "proxy", "notify", "agent", "clean"), func(a *cluster.Allocation) { a.DeploymentID = cluster.ID{5} })
		sleep(29 * time.Second)
		if got := w.alloc(a.ID); got.Health != cluster.HealthUnknown || got.Passing != 1 {
			t.Errorf("before min_healthy_time: %v, passing %b; want unknown, 1", got.Health, got.Passing)
		}
		sleep(3 * time.Second)
		if got := w.alloc(a.ID); got.Health != cluster.HealthHealthy {
			t.Errorf("health = %v, want healthy", got.Health)
		}
	})
}

// Standby also prepares later tasks, and those that need the output of a prestart task.
func TestStandbyPreparesAllTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTestEnv(t)
		w.scripts["setup"] = func(int) taskScript { return taskScript{runFor: time.Second} }
		n := w.start(0)
		defer n.stop()
		old := testAlloc(1, cluster.JobTypeService, nil, "web")
		old.NodeID = cluster.ID{8}
		w.putAlloc(old, nil)
		next := testAlloc(2, cluster.JobTypeService, func(j *cluster.Job) {
			withLifecycleHooks(j)
			j.Version = 1
			j.TaskGroups[0].Tasks[0].Templates = []cluster.Template{{SourcePath: "${NOMAD_ALLOC_DIR}/made.tpl", DestPath: "local/made"}}
		}, "web", "setup", "clean")
		next.Rare = &cluster.AllocationExtra{PreviousAllocation: old.ID}
		w.putAlloc(next, nil)
		sleep(5 * time.Second)
		if got := w.alloc(next.ID); !got.Ready() || len(w.started()) != 1 {
			t.Errorf("ready %v, starts %v; want true, 1 start; events: %s", got.Ready(), w.started(), eventTypes(taskState(t, got, "web")))
		}
		w.putAlloc(next, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
		sleep(5 * time.Second)
		if got := w.alloc(next.ID); got.ClientStatus != cluster.ClientComplete || len(w.started()) != 1 {
			t.Errorf("status %v, starts %v; want complete, 1 start", got.ClientStatus, w.started())
		}
	})
}

// The agent is killed at every crash point of an allocation with all kinds of lifecycle task.
func TestLifecycleOrderSurvivesCrashes(t *testing.T) {
	testhost.Slow(t)
	t.Parallel()
	var points []string
	live := func(t *testing.T, dieAt int, away time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			w := newTmpfsTestEnv(t)
			brief := func(int) taskScript { return taskScript{runFor: time.Second} }
			w.scripts = map[string]func(int) taskScript{"setup": brief, "notify": brief, "clean": brief}
			n := w.start(dieAt)
			a := w.putAlloc(testAlloc(1, cluster.JobTypeService, withLifecycleHooks, "clean", "side", "lead", "proxy", "setup", "notify"), nil)
			start := time.Now()
			for stopped := false; time.Since(start) < 40*time.Second; sleep(250 * time.Millisecond) {
				if !stopped && time.Since(start) > 15*time.Second {
					stopped = true
					w.putAlloc(a, func(a *cluster.Allocation) { a.DesiredStatus = cluster.DesiredStop })
				}
				select {
				case <-n.done:
					sleep(away)
					n = w.start(0)
				default:
				}
			}
			n.stop()
			if dieAt == 0 {
				points = n.points
			}
			name := fmt.Sprintf("killed at %d (%s), away %v", dieAt, points[max(dieAt, 1)-1], away)
			if got := w.alloc(a.ID).ClientStatus; got != cluster.ClientComplete || len(w.known()) != 0 {
				t.Errorf("%s: %v, left %v; want complete, none", name, got, w.known())
			}
			at := func(what string) int { return slices.Index(w.timeline, what) }
			for _, order := range []string{"+setup -setup +lead", "-setup +side", "+proxy +lead", "+proxy +side", "+lead +notify", "+side +notify", "-lead -side", "-side -proxy", "-proxy +clean", "-notify +clean", "+clean -clean"} {
				steps := strings.Fields(order)
				for i := range steps[1:] {
					if at(steps[i]) < 0 || at(steps[i]) >= at(steps[i+1]) {
						t.Errorf("%s: want %s, got %v", name, order, w.timeline)
					}
				}
			}
			if len(w.timeline) != 12 {
				t.Errorf("%s: timeline = %v, want 12 entries", name, w.timeline)
			}
		})
	}
	live(t, 0, 0)
	for i := 0; i < len(points); i += sweepStep() {
		live(t, i+1, time.Duration(i%3)*2500*time.Millisecond)
		if t.Failed() {
			return
		}
	}
}

func TestPoststartTaskWaitsForHealthyMainTask(t *testing.T) {
	a := testAlloc(1, cluster.JobTypeService, func(j *cluster.Job) {
		withLifecycleHooks(j)
		tasks := j.TaskGroups[0].Tasks
		tasks[0].Services = []cluster.Service{{Name: "vpn", Checks: []cluster.Check{{Type: "tcp"}}}}
		tasks[0].RestartPolicy.OnlyOnFailure, tasks[1].Lifecycle.WaitForHealthy = true, true
	}, "vpn", "notify")
	running := newAllocRecord(a, false, "", 1).withStarted(0, 1)
	next := func(r allocRecord) step {
		return allocState{allocRecord: r}.nextIdleStep(desiredState{}, r.lifecycle(), 1)
	}
	check := running.checks()[0].id
	for _, r := range []allocRecord{running, running.withCheckResult(check, cluster.CheckFailure)} {
		if got := next(r); got.Action != (step{}).Action {
			t.Errorf("with the check results %v, the step is %+v, want none", r.Checks, got)
		}
	}
	if got := next(running.withCheckResult(check, cluster.CheckSuccess)); got.Action == (step{}).Action || got.Action == actFinish {
		t.Errorf("after the check has passed, the step is %+v, want a start", got)
	}
	if got := next(running.withExit(0, driver.Exit{}, stepInput{Now: 2})); got.Action != actFinish {
		t.Errorf("after the main task has exited, the step is %+v, want the task to finish", got)
	}
}
