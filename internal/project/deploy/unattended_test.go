package deploy

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
)

var unattended = project.Request{Unattended: true, KeepStateful: true}

// builtFromSource gives each built image the content of its file "source" as its inputs.
type builtFromSource struct {
	project.Source
	dir string
}

func (s builtFromSource) Translate(record project.Record) *project.Bundle {
	b := s.Source.Translate(record)
	for service, image := range b.Images {
		text, _ := os.ReadFile(filepath.Join(s.dir, service, "source"))
		image.Inputs = string(text)
		b.Images[service] = image
	}
	return b
}

// newSync returns a run on a fresh checkout, whose files all have the same time.
func (f *fixture) newSync(commitTime time.Time) *testRun {
	f.must(filepath.Walk(f.dir, func(file string, _ os.FileInfo, _ error) error { return os.Chtimes(file, commitTime, commitTime) }))
	r := f.newRun()
	r.in.Source, r.in.Files.Checkout = builtFromSource{r.in.Source, f.dir}, true
	return r
}

// sync deploys as a project's run does, and returns its final plan.
func (f *fixture) sync(request project.Request) (*project.Plan, error) {
	r := f.newSync(time.Unix(1e9, 0))
	plan, err := r.plan(request)
	if err != nil {
		return nil, err
	}
	err = r.Apply(r.ctx, r.in, plan, ApplyOptions{Confirmed: plan.Confirmations, DeferCleanup: true})
	for _, event := range r.events {
		if planned, is := event.(Planned); is {
			plan = planned.Plan
		}
	}
	if err != nil {
		return plan, err
	}
	return plan, r.Cleanup(r.ctx, r.in, plan)
}

func (f *fixture) mustSync(request project.Request) *project.Plan {
	f.t.Helper()
	plan, err := f.sync(request)
	f.must(err)
	return plan
}

func withPruning(r project.Request) project.Request {
	r.RemoveOrphans = true
	return r
}

func TestEmptyResultPrunesNothing(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", webOnly)
		f.mustSync(unattended)
		f.write("compose.yaml", "services:\n  other: {image: app, profiles: [off]}\n")
		if _, err := f.sync(withPruning(unattended)); err != ErrNoServices {
			t.Errorf("error = %v, want ErrNoServices", err)
		}
		f.expect("job shop-web: stopped=false")
	})
}

func TestRenameAsksAndKeepsVolumes(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", dbOnly, ".env", "DB=hunter1")
		f.mustSync(unattended)
		f.write("compose.yaml", "services:\n  postgres: {image: app}\n")
		if plan := f.mustSync(unattended); len(plan.Confirmations) > 0 || !slices.Equal(plan.KeptOrphans, []string{"shop-db"}) {
			t.Errorf("plan = %s, want it to keep the orphan", toJSON(t, plan))
		}
		f.write("compose.yaml", webOnly)
		plan := f.mustSync(withPruning(unattended))
		if len(plan.Confirmations) != 1 || plan.Confirmations[0].Kind != project.ConfirmRemoveAll {
			t.Errorf("confirmations = %v, want that of removing all jobs", plan.Confirmations)
		}
		f.expect("!job shop-db", "!job shop-postgres", "volume shop_data", "volume shop_state")
	})
}

func TestFailedSyncKeepsWhatRollbackNeeds(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", webAndMore, ".env", "WEB=hunter1")
		f.mustSync(unattended)
		before := f.versions()
		f.write("compose.yaml", webOnly+"  broken: {image: crash}\n", ".env", "WEB=hunter2")
		_, err := f.sync(withPruning(unattended))
		wantError[*StartError](t, err)
		f.expect("job shop-worker: stopped=false starts=1", "TOKEN:hunter1 TOKEN.v1:hunter2")

		f.rollBack(RollbackRequest{Jobs: before, KeepStateful: true, KeepImpossible: true})
		f.expect(`current=true secrets=\["hunter1"\]`, "job shop-broken: stopped=true")

		f.write("compose.yaml", webOnly+"  broken: {image: app}\n")
		f.mustSync(withPruning(unattended))
		f.expect("job shop-broken: stopped=false", "!job shop-worker", "TOKEN.v2:hunter2")
	})
}

func TestOrphanWithSameVolumeStopsFirst(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		const files = "volumes: {data: {}}\n" + webOnly
		f.write("compose.yaml", files+`  db: {image: app, volumes: ["data:/data"]}`)
		f.mustSync(unattended)
		before := f.versions()
		f.write("compose.yaml", files+`  postgres: {image: crash, volumes: ["data:/data"]}`)
		_, err := f.sync(withPruning(unattended))
		wantError[*StartError](t, err)
		f.expect("job shop-db: stopped=true")
		f.rollBack(RollbackRequest{Jobs: before})
		f.expect("job shop-db: stopped=false starts=2", "job shop-postgres: stopped=true")
	})
}

func TestCommitTouchesOnlyChangedServices(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		f.write("compose.yaml", dbAndWeb+"  api: {build: api}\n  cache: {image: app, pull_policy: always}\n", "api/source", "1")
		f.mustSync(unattended)
		f.registry["app"] = newDigest
		plan, err := f.newSync(time.Unix(2e9, 0)).plan(unattended)
		if f.must(err); plan.Writes() || len(plan.ChangedPaths) > 0 {
			t.Errorf("plan = %s, want nothing to do for a later checkout of the same files", toJSON(t, plan))
		}

		before := f.versions()
		f.write("api/source", "2")
		if plan = f.mustSync(unattended); len(plan.Builds) != 1 || plan.Builds[0].Service != "api" {
			t.Errorf("builds = %v, want that of api", plan.Builds)
		}
		f.expect("shop-api: stopped=false starts=2", "shop-web: stopped=false starts=1", "shop-db: stopped=false starts=1", "shop-cache: stopped=false starts=1")

		f.rollBack(RollbackRequest{Jobs: before})
		if plan = f.mustSync(unattended); len(plan.Builds) != 1 {
			t.Errorf("builds = %v, want the rolled back one again", plan.Builds)
		}
	})
}

func TestChangedFileInVolumeIsReported(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		f.write("state/extra", "x")
		f.mustSync(unattended)
		f.must(os.Chmod(filepath.Join(f.dir, "state/settings"), 0o664))
		wantList(t, "ChangedPaths with another umask", f.mustSync(unattended).ChangedPaths)

		f.must(os.Chmod(filepath.Join(f.dir, "state/settings"), 0o644))
		f.write("state/settings", "new", "site.conf", "two") // the size and the time are the same
		wantList(t, "ChangedPaths", f.mustSync(unattended).ChangedPaths, "state")
		f.expect("shop-web: stopped=false starts=2", "shop-db: stopped=false starts=1")

		reseed := unattended
		reseed.Reseed = true
		f.must(RetryStale(func() error { // db saves its settings when it stops
			_, err := f.sync(reseed)
			return err
		}))
		wantList(t, "ChangedPaths after a reseed", f.mustSync(unattended).ChangedPaths)
		f.must(os.Remove(filepath.Join(f.dir, "state/extra")))
		wantList(t, "ChangedPaths after a deletion", f.mustSync(unattended).ChangedPaths, "state")
	})
}

func TestStoppedServiceStaysStopped(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		f.write("compose.yaml", dbAndWeb+"  worker: {image: app, environment: {A: $DB}}\n")
		f.mustSync(unattended)
		r := f.newRun()
		f.must(r.Stop(r.ctx, []string{"shop-db"}))
		f.write(".env", "DB=hunter3\nWEB=hunter4")
		plan := f.mustSync(withPruning(unattended))
		if want := []project.HeldJob{{ID: "shop-db", Stopped: "shop-db"}, {ID: "shop-web", Stopped: "shop-db"}}; !slices.Equal(plan.Held, want) {
			t.Errorf("held = %v, want %v", plan.Held, want)
		}
		f.expect("shop-db: stopped=true", "shop-web: stopped=false starts=1", "shop-worker: stopped=false starts=2")

		f.must(r.Stop(r.ctx, []string{"shop-worker"}))
		if plan = f.mustSync(unattended); len(plan.Held) != 3 || plan.HasChanges() {
			t.Errorf("plan = %s, want it to hold all jobs", toJSON(t, plan))
		}
	})
}

func TestMigrationWaitsForItsStoppedDependents(t *testing.T) {
	const files = `services:
  migrate: {image: app, hostname: old}
  db: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}
  web: {image: app, depends_on: {migrate: {condition: service_completed_successfully}}}
  other: {image: app}
`
	for name, c := range map[string]struct {
		stopped []string
		want    []string
	}{
		"one dependent":  {[]string{"shop-db"}, []string{"shop-migrate.*starts=2", "job shop-new"}},
		"all dependents": {[]string{"shop-db", "shop-web"}, []string{"shop-migrate.*starts=1", "job shop-new"}},
		"the project":    {[]string{"shop-db", "shop-web", "shop-other"}, []string{"shop-migrate.*starts=1", "!job shop-new"}},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.write("compose.yaml", files)
				f.mustSync(unattended)
				r := f.newRun()
				f.must(r.Stop(r.ctx, c.stopped))
				f.write("compose.yaml", strings.Replace(files, "old", "new", 1)+"  new: {image: app}\n")
				f.mustSync(unattended)
				f.expect(c.want...)
			})
		})
	}
}

// The leader starts that sync as soon as the first job has started.
func TestSyncWaitsForStartOfProject(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		f.mustSync(unattended)
		r := f.newRun()
		f.must(r.Load(r.ctx))
		f.must(r.Stop(r.ctx, r.JobIDs()))
		started := make(chan error, 1)
		go func() { started <- r.StartLocked(r.ctx, []string{"shop-db", "shop-web"}, StartOptions{}) }()
		synctest.Wait()
		sync := f.newRun()
		f.must(sync.AwaitUnlocked(sync.ctx))
		f.expect("alloc shop-db.*running", "alloc shop-web.*running")
		f.must(<-started)
	})
}

func TestRollbackKeepsAutoscaledCount(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		register := func(count, image string) {
			job, err := cluster.DecodeJob([]byte(`{"ID": "web", "Meta": {"compose_project": "shop"}, "TaskGroups": [{"Name": "web", "Count": ` + count + `,
				"Scaling": {"Min": 1, "Max": 9, "Policy": {"check": [{"cpu": [{"source": "nomad-apm", "query": "avg_cpu-allocated",
					"strategy": [{"target-value": [{"target": 70}]}]}]}]}},
				"Tasks": [{"Name": "web", "Driver": "docker", "Config": {"image": "` + image + `"}}]}]}`))
			f.must(err)
			f.commit(func() { f.storeJobLocked(job) })
			r := f.newRunOf(nil)
			f.must(r.Start(r.ctx, []string{job.ID}, StartOptions{}))
		}
		register("1", "old")
		before := f.versions()
		register("3", "new")
		f.rollBack(RollbackRequest{Jobs: before})
		if g := f.job("web").TaskGroups[0]; g.Count != 3 || g.Tasks[0].Config["image"] != "old" {
			t.Errorf("the group has %d of %v, want 3 of the old image", g.Count, g.Tasks[0].Config["image"])
		}
	})
}

func TestImageThatCannotBeLookedUpIsNotDeployed(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", webOnly)
		f.mustSync(unattended)
		before := f.describe()
		f.write("compose.yaml", "services:\n  web: {image: unreachable}\n  worker: {image: app}\n")
		if _, err := f.sync(unattended); cluster.CodeOf(err) != cluster.CodeUnavailable || f.describe() != before {
			t.Errorf("error = %v, and the cluster has:\n%s\nwant CodeUnavailable and no change", err, f.describe())
		}
	})
}

func TestStatefulServiceIsNotRevertedByServers(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		const reverts = "deploy: {update_config: {failure_action: rollback}}"
		files := "volumes: {data: {}}\nservices:\n  web: {image: app, " + reverts + "}\n  db: {image: app, volumes: ['data:/data'], " + reverts + "}\n"
		f.write("compose.yaml", files)
		f.mustSync(unattended)
		if project.AutoReverts(f.job("shop-db")) || !project.AutoReverts(f.job("shop-web")) {
			t.Error("want auto_revert only in the job without a volume")
		}
		f.expectUpToDate(project.Request{})

		f.write("compose.yaml", strings.Replace(files, "db: {", "db: {hostname: other, ", 1))
		if f.must(f.newRun().up()); !project.AutoReverts(f.job("shop-db")) {
			t.Error("want auto_revert after a person's deployment")
		}
		f.expectUpToDate(unattended)
	})
}

func TestUnchangedServiceDoesNotFailSync(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", webOnly)
		f.mustSync(unattended)
		f.commit(func() { f.exitLocked(f.jobs["shop-web"].allocs[0], cluster.ClientFailed) })
		f.write("compose.yaml", webAndMore)
		f.mustSync(unattended)
		f.expect("shop-web: stopped=false starts=1")
	})
}

func TestImageUpdateReplacesDigest(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		f.write("compose.yaml", dbAndWeb+"  idle: {image: app}\n  host: {image: app, volumes: ['/srv:/srv']}\n")
		f.mustSync(unattended)
		r := f.newRunOf(nil)
		f.must(r.Stop(r.ctx, []string{"shop-idle"}))
		request := ImageUpdateRequest{Digests: map[string]string{"app": newDigest, "other": newDigest}}
		if _, err := r.PlanImageUpdate(r.ctx, request); cluster.CodeOf(err) != cluster.CodeNotFound {
			t.Errorf("error = %v, want that of the lookup", err)
		}

		f.registry["app@"+newDigest] = newDigest
		plan, err := r.PlanImageUpdate(r.ctx, request)
		if f.must(err); len(plan.Jobs) != 2 || len(plan.Writes) != 2 || len(plan.Writes[0].Volumes) != 2 || len(plan.Held) != 1 || len(plan.Warnings) != 1 {
			t.Errorf("plan = %s, want two jobs, the volumes of db, a held job and a warning", toJSON(t, plan))
		}
		wantList(t, "Unsaved of db", plan.Writes[0].Unsaved)
		wantList(t, "Unsaved of host", plan.Writes[1].Unsaved, "shop-host")
		wantList(t, "Images of host", plan.Writes[1].Images, "app")
		f.must(r.UpdateImages(r.ctx, plan, ApplyOptions{}))
		f.expect("shop-db: stopped=false starts=2", "shop-web: stopped=false starts=1", "shop-idle: stopped=true")
		f.expectUpToDate(unattended)
	})
}

// The next sync would give the new pin to the services that the update has left out, without a backup.
func TestImageUpdateKeepsPinUnlessItReachesAllData(t *testing.T) {
	for name, c := range map[string]struct {
		more    string
		stopped []string
	}{
		"stopped database":    {stopped: []string{"shop-db"}},
		"digest in the files": {more: "  named: {image: 'app@DIGEST'}\n"},
	} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.writeShop()
			f.write("compose.yaml", dbAndWeb)
			f.mustSync(unattended)
			r := f.newRunOf(nil)
			f.must(r.Load(r.ctx))
			pinned := r.Record().Images["app"].Reference
			f.registry[pinned], f.registry["app@"+newDigest] = strings.TrimPrefix(pinned, "app@"), newDigest
			f.write("compose.yaml", dbAndWeb+strings.Replace(c.more, "app@DIGEST", pinned, 1))
			f.mustSync(unattended)
			r = f.newRunOf(nil)
			f.must(r.Load(r.ctx))
			f.must(r.Stop(r.ctx, c.stopped))
			plan, err := r.PlanImageUpdate(r.ctx, ImageUpdateRequest{Digests: map[string]string{"app": newDigest}})
			f.must(err)
			f.must(r.UpdateImages(r.ctx, plan, ApplyOptions{}))
			f.must(r.Load(r.ctx))
			if got := r.Record().Images["app"].Reference; got != pinned || pinned == "" || len(plan.Warnings) != 1 {
				t.Errorf("%s: the pin is %q, want %q; warnings = %q", name, got, pinned, plan.Warnings)
			}
		})
	}
}
