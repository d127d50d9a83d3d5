package deploy

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/jobspec/compose"
	"github.com/cluster/cluster/server/api"
)

func TestUnchangedProjectWritesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		r := f.newRun()
		r.forbidWrites()
		f.must(r.up())
	})
}

func TestApplyRefusesStalePlan(t *testing.T) {
	for want, change := range map[string]func(*fixture){
		`the record of project "shop"`:   func(f *fixture) { f.must(f.newRun().up()) },
		`job "shop-web"`:                 func(f *fixture) { f.must(f.newRun().Stop(f.t.Context(), []string{"shop-web"})) },
		`volume "shop_data"`:             func(f *fixture) { f.commit(func() { f.volumes["shop_data"].ID = f.newIDLocked() }) },
		`variable nomad/jobs/shop-db`:    func(f *fixture) { f.commit(func() { delete(f.variables, "nomad/jobs/shop-db") }) },
		`the list of services`:           func(f *fixture) { f.write("compose.yaml", dbOnly) },
		`service "web"`:                  func(f *fixture) { f.write("site.conf", "three") },
		`a secret value of service "db"`: func(f *fixture) { f.write(".env", "DB=hunter3\nWEB=hunter2") },
		`./state`:                        func(f *fixture) { f.write("state/rows", "other") },
	} {
		simulate(t, func(t *testing.T, f *fixture) {
			edited("site.conf", "two", "state/settings", "changed")(f)
			plan, err := f.newRun().plan(project.Request{Reseed: true})
			f.must(err)
			change(f)
			before := f.describe()
			if got := wantError[*StaleError](t, f.newRun().apply(plan)).Changed; got != want {
				t.Errorf("changed = %s, want %s", got, want)
			}
			f.expect("^" + regexp.QuoteMeta(before) + "$")
		})
	}
}

func TestPlanSaysThatTheNodeOfTheHostPathsWasRemoved(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", "services:\n  files: {image: app, volumes: ['/srv/no-such-shop:/srv']}")
		f.must(f.newRun().upWith(project.Request{Node: nodeA}))
		r := f.newRun()
		r.connection.removed = nodeA
		if _, err := r.plan(project.Request{}); err == nil || !strings.Contains(err.Error(), "node a (0a000000), which was removed") {
			t.Errorf("plan = %v, want an error about the removed node", err)
		}
	})
}

func TestLostResponseToARegistrationIsNotAConflict(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		loseResponse := func(r *testRun) *testRun {
			r.connection.onWrite = func(point string) {
				if point == "after register shop-web" {
					r.connection.onWrite = nil
					r.connection.offline.Store(true)
					time.AfterFunc(time.Second, func() { r.connection.offline.Store(false) })
				}
			}
			return r
		}
		f.write("compose.yaml", "services: {web: {image: app}}")
		f.must(loseResponse(f.newRun()).up())
		before := f.versions()
		f.write("compose.yaml", "services: {web: {image: app, command: [two]}}")
		f.must(f.newRun().up())
		r, plan, err := f.planRollback(RollbackRequest{Jobs: before})
		f.must(err)
		f.must(loseResponse(r).RollBack(r.ctx, plan, ApplyOptions{}))
		if r.connection.onWrite != nil || f.job("shop-web").Version != 2 {
			t.Errorf("version %d, want 2 after a lost response", f.job("shop-web").Version)
		}
	})
}

func TestApplyRefusesUnconfirmedPlan(t *testing.T) {
	for want, request := range map[project.ConfirmationKind]project.Request{
		project.ConfirmOrigin:       {Origin: project.Origin{Kind: project.FromRepository, Location: home.Location}},
		project.ConfirmNode:         {Node: nodeA},
		project.ConfirmOverwrite:    {Reseed: true},
		project.ConfirmPathToVolume: {},
	} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.writeShop()
			f.write("compose.yaml", dbOnly+"  files: {image: app, volumes: ['/srv/no-such-shop:/srv']}")
			f.must(f.newRun().up())
			f.write("state/settings", "changed")
			f.commit(func() { // the manifest
				maps.DeleteFunc(f.variables, func(path string, _ cluster.Variable) bool { return strings.HasPrefix(path, "compose/shop/") })
			})
			planning, applying := f.newRun(), f.newRun()
			planning.in.Source.(*composefile.Translator).PathsAsVolumes = want == project.ConfirmPathToVolume
			applying.in.Source = planning.in.Source
			plan, err := planning.plan(request)
			f.must(err)
			allow := applying.forbidWrites()
			other := []project.Confirmation{{Kind: want, Question: "Another question?"}}
			err = applying.Apply(applying.ctx, applying.in, plan, ApplyOptions{Confirmed: other})
			if got := wantError[*UnconfirmedError](t, err).Kind; got != want {
				t.Errorf("missing confirmation = %s, want %s", got, want)
			}
			allow()
			f.must(applying.apply(plan))
		})
	}
}

func TestDownRefusesUnconfirmedOrStalePlan(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		r := f.newRun()
		plan, err := r.PlanDown(r.ctx, DownRequest{Volumes: true})
		f.must(err)
		wantError[*UnconfirmedError](t, r.Down(r.ctx, plan, nil))
		f.commit(func() { f.volumes["shop_data"].ID = f.newIDLocked() })
		wantError[*StaleError](t, r.Down(r.ctx, plan, plan.Confirmations))
		f.must(r.down(DownRequest{Volumes: true, KeepJobs: []string{"shop-db"}}))
		f.expect("shop-db.*running", "volume shop_data", "!job shop-web")
	})
}

func TestFailedBuildPinsNoImage(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		edited("web/source", "2", "compose.yaml", dbAndWeb+"  worker: {build: missing}")(f)
		wantError[*fs.PathError](t, f.newRun().upWith(project.Request{Rebuild: true}))
		f.write("compose.yaml", dbAndWeb)
		r := f.newRun()
		f.must(r.up())
		f.expect("shop-web.*starts=1", "image .*build-2")
		f.must(r.withLock(r.ctx, func(ctx context.Context) error { return r.pruneLocked(ctx, 0) }))
		f.expect("image .*build-1", "!build-2")
	})
}

func TestImageChangesOnlyAfterPull(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		f.commit(func() { f.registry["app"] = "sha256:" + project.Digest([]byte("newer")) })
		r := f.newRun()
		f.must(r.up())
		f.expect("shop-db.*starts=1")
		_, err := r.Pull(r.ctx, []project.ImageSource{{Name: "app"}})
		f.must(err)
		f.must(f.newRun().up())
		f.expect("shop-db.*starts=2")
	})
}

func TestServicesStartInOrderWithoutDelay(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", `services:
  migrate: {image: app}
  web: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}`)
		r, start := f.newRun(), time.Now()
		f.must(r.up())
		if got, want := r.statuses(), "migrate starting, migrate started, migrate completed, web starting, web healthy"; got != want {
			t.Errorf("events = %s, want %s", got, want)
		}
		if got, want := time.Since(start), 2*(scheduleTime+startTime)+batchTime; got != want {
			t.Errorf("simulated time = %s, want %s, as with blocking queries", got, want)
		}
		if got := r.connection.reads.Load(); got > 60 {
			t.Errorf("queries = %d, want at most 60", got)
		}
	})
}

func TestFailuresAreReportedAndReleaseLock(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", `services:
  db: {image: crash}
  slow: {image: app, deploy: {mode: replicated-job}}
  web: {image: app, depends_on: {db: {condition: service_healthy}}}`)
		r := f.newRun()
		plan, err := r.plan(project.Request{})
		f.must(err)
		got := wantError[*StartError](t, r.Apply(r.ctx, r.in, plan, ApplyOptions{Timeout: batchTime})).Failures
		want := []Failure{{"db", "shop-db", "shop/db-1 could not start", false},
			{"slow", "shop-slow", "it has not become healthy in time", true},
			{"web", "", "it was not started, because it depends on db", false}}
		if !slices.Equal(got, want) {
			t.Errorf("failures = %+v, want %+v", got, want)
		}
		f.expect("!locked=true|job shop-web")
	})
}

func TestOneOffUpdatesNothingAndLeavesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		edited(".env", "DB=hunter3\nWEB=hunter4")(f)
		r := f.newRun()
		r.in.Source.(*composefile.Translator).OneOff = &compose.OneOff{Suffix: "x", Service: f.load().Services["web"]}
		f.must(r.up())
		job, err := r.OneOff(r.ctx, r.in)
		f.must(err)
		f.must(job.Submit(r.ctx))
		_, err = job.Await(r.ctx, func(a api.AllocListStub) bool { return a.ClientStatus == cluster.ClientRunning })
		f.must(err)
		f.expect("shop-web-run-x.*running.*hunter4", "!locked=true")
		f.must(job.Finish(r.ctx, true))
		f.expect("!run-x|hunter[34]|starts=2")
	})
}

// twoGroups is a source that is not Compose. Only the second group of its job has a volume.
type twoGroups struct{}

func (twoGroups) Explain(p project.Problem) project.Problem { return p }

func (twoGroups) Translate(record project.Record) *project.Bundle {
	group := func(task, node, settings string) string {
		return fmt.Sprintf(`group "%[1]s-group" {
			%[3]s
			constraint {
				attribute = "${node.unique.name}"
				value     = %[2]q
			}
			task %[1]q {
				driver = "docker"
				config { image = "%[1]s-image" }
			}
		}`, task, node, settings)
	}
	text := fmt.Sprintf("job \"all\" {\nmeta { %s = %q }\n%s\n%s\n}", project.MetaProject, projectName,
		group("web", "a", "count = 2"), group("db", "b", "volume \"data\" {\ntype = \"host\"\nsource = \"data\"\n}"))
	return &project.Bundle{Record: record, Declared: []string{"all"}, Volumes: map[string]*project.Volume{"data": {Name: "data"}},
		Jobs: []*project.Job{{ID: "all", Services: []string{"web", "db"}, HCL: []byte(text), Volumes: []string{"data"}}}}
}

func TestJobWithSeveralGroups(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		r := f.newRunOf(twoGroups{})
		f.must(r.up())
		f.expect("volume data: ready on b")
		f.must(r.Load(r.ctx))
		services, err := r.Services(r.ctx, nil, false)
		f.must(err)
		expectStatus := func(second string) {
			t.Helper()
			containers, err := r.Status(r.ctx, services)
			f.must(err)
			var got []string
			for _, c := range containers {
				got = append(got, strings.Join([]string{c.Name, c.Image, c.Node, c.State}, " "))
			}
			want := []string{"shop-web-1 web-image a running", "shop-web-2 web-image a " + second, "shop-db-1 db-image b running"}
			if !slices.Equal(got, want) {
				t.Errorf("containers = %q, want %q", got, want)
			}
		}
		f.commit(func() { f.exitLocked(f.jobs["all"].allocs[1], cluster.ClientComplete) })
		expectStatus(Exited)
		f.must(r.Restart(r.ctx, services[1:], StartOptions{})) // it also replaces the replica that has exited
		expectStatus(Running)
		f.expect("starts=5")
	})
}
