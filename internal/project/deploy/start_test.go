package deploy

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

const withMigration = `services:
  db: {image: app, environment: {RELEASE: $DB}}
  migrate: {image: app, depends_on: [db]}
  web: {image: app, environment: {RELEASE: $WEB}, depends_on: {migrate: {condition: service_completed_successfully}}}
  other: {image: app, environment: {RELEASE: $OTHER}}
`

func (f *fixture) deployMigration() {
	f.t.Helper()
	f.write("compose.yaml", withMigration, ".env", "DB=1\nWEB=1\nOTHER=1")
	f.must(f.newRun().up())
}

func TestCompletedServiceRunsAgainWithRelatedChanges(t *testing.T) {
	for name, c := range map[string]struct {
		env     string
		request project.Request
		want    string
	}{
		"no change":  {"DB=1\nWEB=1\nOTHER=1", project.Request{}, "starts=1"},
		"requested":  {"DB=1\nWEB=1\nOTHER=1", project.Request{Rerun: true}, "starts=2"},
		"dependency": {"DB=2\nWEB=1\nOTHER=1", project.Request{}, "starts=2"},
		"dependent":  {"DB=1\nWEB=2\nOTHER=1", project.Request{}, "starts=2"},
		"unrelated":  {"DB=1\nWEB=1\nOTHER=2", project.Request{}, "starts=1"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.deployMigration()
				f.write(".env", c.env)
				f.must(f.newRun().upWith(c.request))
				r := f.newRun()
				r.forbidWrites()
				f.must(r.up())
				f.expect("job shop-migrate.*" + c.want)
			})
		})
	}
}

func TestExitedDependencyIsNotHealthy(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		const db = "services:\n  db: {image: app, deploy: {mode: replicated-job}}\n"
		f.write("compose.yaml", db)
		f.must(f.newRun().up())
		f.write("compose.yaml", db+"  web: {image: app, depends_on: {db: {condition: service_healthy}}}")
		r := f.newRun()
		plan, err := r.plan(project.Request{})
		f.must(err)
		plan.Jobs[0].Action, plan.Jobs[0].AwaitRollout = project.ActionNone, false // as if it had run again at once
		failures := wantError[*StartError](t, r.apply(plan)).Failures
		if len(failures) != 1 || !strings.Contains(failures[0].Reason, "db has exited") {
			t.Errorf("failures = %+v, want only web's", failures)
		}
		f.expect("!job shop-web")
	})
}

func TestStartAndRestartFollowDependencies(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployMigration()
		r := f.newRun()
		f.must(r.Load(r.ctx))
		f.must(r.Stop(r.ctx, r.JobIDs()))
		r.events = nil
		f.must(r.Start(r.ctx, r.WithDependencies([]string{"shop-web"}), StartOptions{}))
		f.expect("alloc shop-db", "alloc shop-web", "!alloc shop-other", "job shop-migrate.*starts=2")
		if completed := slices.Index(r.events, Event(ServiceChanged{"migrate", ServiceCompleted})); completed < 0 ||
			slices.Index(r.events, Event(ServiceChanged{"web", ServiceStarting})) < completed {
			t.Errorf("events = %v, want web to start after migrate has completed", r.events)
		}

		services, err := r.Services(r.ctx, []string{"web", "migrate"}, false)
		f.must(err)
		r.events = nil
		f.must(r.Restart(r.ctx, services, StartOptions{Condition: func(string, string) string { return project.ConditionCompleted }}))
		completed := slices.Index(r.events, Event(ServiceChanged{"migrate", ServiceCompleted}))
		if restarted := slices.Index(r.events, Event(StepDone{ContainerRestarted, "shop/web-1"})); completed < 0 || restarted < completed {
			t.Errorf("events = %v, want web to restart after migrate has completed", r.events)
		}
	})
}

func TestOrderHoldsAcrossACompletedMigration(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", `
services:
  db: {image: app, healthcheck: {test: "true"}}
  migrate: {image: app, depends_on: {db: {condition: service_healthy}}}
  web: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}
`)
		f.must(f.newRun().up())
		r, ids := f.newRun(), []string{"shop-db", "shop-web"}
		f.must(r.Load(r.ctx))
		f.must(r.Stop(r.ctx, ids))
		f.must(r.Start(r.ctx, ids, StartOptions{}))
		at := func(service string, status ServiceStatus) int {
			return slices.Index(r.events, Event(ServiceChanged{service, status}))
		}
		if at("web", ServiceStopped) > at("db", ServiceStopped) || at("web", ServiceStarting) < at("db", ServiceHealthy) {
			t.Errorf("events = %v, want web to stop before db, and to start once db is healthy", r.events)
		}
	})
}

func TestRestartLeavesOutContainersThatAnUpdateStops(t *testing.T) {
	for _, meanwhile := range []bool{false, true} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.write("compose.yaml", "services: {web: {image: app}}")
			r := f.newRun()
			f.must(r.up())
			old := new(*f.jobs["shop-web"].allocs[0])
			old.ID, old.CreateIndex = cluster.ID{0xff}, 1
			stop := func() { // its container is killed, which its node reports before the allocation's end
				old.DesiredStatus = cluster.DesiredStop
				killed := cluster.TaskEvent{Type: cluster.EventTerminated, Details: &cluster.EventDetails{Signal: 9}}
				if meanwhile {
					old.TaskStates = map[string]cluster.TaskStateView{
						"web": cluster.TaskState{State: cluster.TaskDead, Events: []cluster.TaskEvent{killed}}.View()}
				}
			}
			f.commit(func() { f.jobs["shop-web"].allocs = append(f.jobs["shop-web"].allocs, old) })
			restarts := 0
			r.connection.onWrite = func(point string) {
				if strings.HasPrefix(point, "before restart") {
					restarts++
					f.commit(stop)
				}
			}
			if !meanwhile {
				f.commit(stop)
			}
			f.must(r.Load(r.ctx))
			services, err := r.Services(r.ctx, nil, false)
			f.must(err)
			f.must(r.Restart(r.ctx, services, StartOptions{}))
			f.expect("shop-web.*starts=2")
			if !meanwhile && restarts != 1 {
				t.Errorf("%d containers were told to restart, want only the new one", restarts)
			}
		})
	}
}

func TestStopFailsIfJobIsStartedAgain(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", "services: {web: {image: app}}")
		r := f.newRun()
		f.must(r.up())
		running := f.jobs["shop-web"].versions[0]
		r.connection.onWrite = func(point string) {
			if point == "after stop shop-web" {
				f.commit(func() { f.storeJobLocked(running) })
			}
		}
		wantErrorText(t, r.Stop(r.ctx, []string{"shop-web"}), `another command has started job "shop-web" again`)
	})
}

func TestNoRecreateKeepsContainersAndSecrets(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		edited(".env", "DB=hunter3\nWEB=hunter2", "compose.yaml", dbAndWeb+"  worker: {image: app}")(f)
		f.must(f.newRun().upWith(project.Request{NoRecreate: true}))
		f.expect("shop-db.*starts=1", "shop-web.*starts=1", "shop-worker.*running", "!hunter3")
		f.must(f.newRun().up())
		f.expect("shop-db.*running.*hunter3")
	})
}

func TestNoStartRegistersStoppedJobs(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		f.must(f.newRun().upWith(project.Request{NoStart: true}))
		f.expect("shop-db: stopped=true", "shop-web: stopped=true", "rows:seed ", "!alloc ")
		r := f.newRun()
		f.must(r.Load(r.ctx))
		services, err := r.Services(r.ctx, nil, false)
		f.must(err)
		if got := r.Unstarted(services, nil); len(got) != 2 || got[0].Name != "shop-db-1" || got[0].State != Created {
			t.Errorf("unstarted containers = %+v, want those of db and web", got)
		}
		f.must(r.Start(r.ctx, r.JobIDs(), StartOptions{}))
		f.expect("shop-db.*running.*hunter1", "shop-web.*running.*hunter2")
	})
}

func TestLimitStopsKillsOnlyStoppingContainers(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		r := f.newRun()
		f.must(r.Load(r.ctx))
		end, start := r.LimitStops(r.ctx, 2*time.Second), time.Now()
		f.must(r.Stop(r.ctx, []string{"shop-web"}))
		if got, want := time.Since(start), scheduleTime+2*time.Second; got != want {
			t.Errorf("simulated time = %s, want %s", got, want)
		}
		end()
		f.expect("shop-db.*running", "!alloc shop-web")
	})
}

func TestRemovalKeepsRunningServicesAndNamedVolumes(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", `volumes: {data: {}}
services:
  db: {image: app, volumes: ["data:/data", /cache]}
  web: {image: app, volumes: [/tmp]}`)
		r := f.newRun()
		f.must(r.up())
		f.must(r.Stop(r.ctx, []string{"shop-db"}))
		f.must(r.Load(r.ctx))
		request, err := r.RemovalOf(r.ctx, r.JobIDs(), false)
		f.must(err)
		request.Volumes = true
		f.must(r.down(request))
		f.expect("!job shop-db", "shop-web.*running", "volume shop_data", "volume shop_web-tmp", "!volume shop_db-cache")
	})
}

func TestAwaitExitIgnoresEarlierRuns(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", "services:\n  db: {image: app}\n  tests: {image: app, deploy: {mode: replicated-job}}")
		f.must(f.newRun().up())
		r := f.newRun()
		plan, err := r.plan(project.Request{Rerun: true})
		f.must(err)
		f.must(r.Apply(r.ctx, r.in, plan, ApplyOptions{Detach: true}))
		services, err := r.Services(r.ctx, []string{"tests"}, false)
		f.must(err)
		var exits []string
		f.must(r.AwaitExit(r.ctx, services, ExitOptions{Follow: true, OnExit: func(c Container) { exits = append(exits, c.Name) }}))
		if !slices.Equal(exits, []string{"shop-tests-1"}) {
			t.Errorf("exits = %q, want one of tests", exits)
		}
		f.expect("shop-tests.*starts=2", "!alloc shop-tests")
	})
}

// A paused container counts as starting once its health check has failed. Before that, and without a
// check, it looks healthy.
func TestUpDoesNotWaitForPausedContainer(t *testing.T) {
	for _, status := range []string{cluster.CheckPending, cluster.CheckSuccess, ""} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.deployShop()
			r := f.newRun()
			r.connection.paused = []string{"web"}
			if status != "" {
				r.connection.checks = map[string]cluster.CheckStatus{
					"1": {Task: "web", Check: cluster.ContainerCheckName, Status: status}}
			}
			if err := wantError[*StartError](t, r.up()); !strings.Contains(err.Error(), "web-1 is paused") {
				t.Errorf("check status %q: error = %v, want it to name the paused container", status, err)
			}
		})
	}
}

// betweenCrashes returns a task that has just been restarted after two runs of that length.
func betweenCrashes(run time.Duration) cluster.TaskStateView {
	task := cluster.TaskState{State: cluster.TaskRunning, Restarts: 2}
	for ago := 2 * run; ago >= 0; ago -= run {
		at := time.Now().Add(-ago).UnixNano()
		task.Events = append(task.Events,
			cluster.TaskEvent{Type: cluster.EventTerminated, Time: at, Details: &cluster.EventDetails{ExitCode: 1}},
			cluster.TaskEvent{Type: cluster.EventStarted, Time: at})
	}
	return task.View()
}

func TestUpWaitsUntilCrashLoopHasEnded(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		const run = 10 * time.Second
		f.deployShop()
		f.commit(func() { f.jobs["shop-web"].allocs[0].TaskStates["web"] = betweenCrashes(run) })
		start := time.Now()
		f.must(f.newRun().up())
		if waited := time.Since(start); waited < 2*run {
			t.Errorf("up succeeded after %v, before the container had outlived its earlier runs", waited)
		}
	})
}
