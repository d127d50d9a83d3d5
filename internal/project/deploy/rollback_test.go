package deploy

import (
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// versions returns the current version of each job.
func (f *fixture) versions() map[string]api.ProjectJobVersion {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := map[string]api.ProjectJobVersion{}
	for id, j := range f.jobs {
		all[id] = api.ProjectJobVersion{Version: j.versions[0].Version, CreateIndex: j.versions[0].CreateIndex}
	}
	return all
}

func (f *fixture) job(id string) *cluster.Job {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.jobs[id].versions[0]
}

func (f *fixture) planRollback(request RollbackRequest) (*testRun, *Rollback, error) {
	r := f.newRunOf(nil)
	defer r.forbidWrites()()
	plan, err := r.PlanRollback(r.ctx, request)
	return r, plan, err
}

func (f *fixture) rollBack(request RollbackRequest) *Rollback {
	f.t.Helper()
	r, plan, err := f.planRollback(request)
	f.must(err)
	f.must(r.RollBack(r.ctx, plan, ApplyOptions{}))
	return plan
}

func (f *fixture) upDetached(request project.Request) {
	f.t.Helper()
	r := f.newRun()
	plan, err := r.plan(request)
	f.must(err)
	f.must(r.Apply(r.ctx, r.in, plan, ApplyOptions{Detach: true}))
}

func (f *fixture) expectUpToDate(request project.Request) {
	f.t.Helper()
	plan, err := f.newRun().plan(request)
	if f.must(err); plan.HasChanges() || len(plan.Builds) > 0 {
		f.t.Errorf("plan = %s, want no changes", toJSON(f.t, plan))
	}
}

func wantList(t *testing.T, name string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s = %q, want %q", name, got, want)
	}
}

const (
	webOnly    = "services:\n  web: {image: app, environment: {TOKEN: $WEB}}\n"
	webAndMore = webOnly + "  worker: {image: app}\n"
)

var newDigest = "sha256:" + project.Digest([]byte("new"))

func TestRollbackRestoresWhatEarlierFilesPlan(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		before := f.versions()
		f.registry["app"] = newDigest
		f.write(".env", "DB=hunter1\nWEB=hunter3", "site.conf", "two", "web/source", "2")
		f.upDetached(project.Request{Rebuild: true, Pull: true})

		plan := f.rollBack(RollbackRequest{Jobs: before})
		wantList(t, "Jobs", plan.Jobs, "shop-db", "shop-web")
		wantList(t, "Stateful", plan.Stateful, "shop-db")
		f.expect(`shop-web.web\[0\]: running on a, current=true secrets=\["hunter2"\]`)
		f.writeShop()
		f.expectUpToDate(project.Request{})
	})
}

func TestSecretVersionIsNotReusedAfterRollback(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", webOnly, ".env", "WEB=hunter1")
		f.must(f.newRun().up())
		before := f.versions()
		f.write(".env", "WEB=hunter2")
		f.upDetached(project.Request{})
		f.rollBack(RollbackRequest{Jobs: before})
		f.write(".env", "WEB=hunter3")
		f.upDetached(project.Request{})
		f.expect(`TOKEN.v1:hunter2 TOKEN.v2:hunter3`)
	})
}

func TestRollbackRefusesVersionThatCannotRun(t *testing.T) {
	for want, change := range map[string]func(*fixture){
		"the earlier value of TOKEN is no longer stored": func(f *fixture) {
			f.write(".env", "DB=hunter1\nWEB=hunter3")
			f.must(f.newRun().up())
			delete(f.variables[project.VariablePath("shop-web")].Items, "TOKEN")
		},
		"image shop-web:build-1": func(f *fixture) {
			f.write("web/source", "2")
			defer delete(f.images, cluster.QualifyImageName("shop-web:build-1"))
			f.must(f.newRun().upWith(project.Request{Rebuild: true}))
		},
		"version 0 is no longer stored": func(f *fixture) {
			f.must(f.newRun().upWith(project.Request{Recreate: true, Services: []string{"web"}}))
			f.jobs["shop-web"].versions = f.jobs["shop-web"].versions[:1]
		},
	} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.deployShop()
			before := f.versions()
			change(f)
			f.must(f.newRun().up())
			if _, _, err := f.planRollback(RollbackRequest{Jobs: before}); cluster.CodeOf(err) != cluster.CodeRejected || !strings.Contains(err.Error(), want) {
				t.Errorf("error = %v, want a refusal with %q", err, want)
			}
			_, plan, err := f.planRollback(RollbackRequest{Jobs: before, KeepImpossible: true})
			f.must(err)
			wantList(t, "Kept", plan.Kept, "shop-web")
		})
	}
}

func TestRollbackStopsNewJobsAndStartsThemAgain(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", webOnly)
		f.must(f.newRun().up())
		first := f.versions()
		f.write("compose.yaml", webAndMore)
		f.must(f.newRun().up())
		second := f.versions()

		wantList(t, "Jobs", f.rollBack(RollbackRequest{Jobs: first}).Jobs, "shop-worker")
		f.expect("job shop-worker: stopped=true", "job shop-web: stopped=false starts=1")
		third := f.versions()
		f.rollBack(RollbackRequest{Jobs: second})
		f.expect("job shop-worker: stopped=false starts=2")
		f.rollBack(RollbackRequest{Jobs: third})
		f.expect("job shop-worker: stopped=true")
	})
}

func TestRollbackDoesNotStopTheSuccessorOfARemovedJob(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", webOnly)
		f.must(f.newRun().up())
		before := f.versions()
		f.write("compose.yaml", "services:\n  renamed: {image: app}\n")
		r := f.newRun()
		f.must(r.upWith(project.Request{RemoveOrphans: true}))
		if plan, err := r.PlanRollback(r.ctx, RollbackRequest{Jobs: before}); cluster.CodeOf(err) != cluster.CodeRejected {
			t.Errorf("got %+v, %v; want a refusal", plan, err)
		}
	})
}

func TestRollbackKeepsStoppedJobStoppedAndWarnsOfRemovedOne(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", webAndMore)
		f.must(f.newRun().up())
		before := f.versions()
		f.write("compose.yaml", "services:\n  web: {image: app, hostname: other}\n")
		r := f.newRun()
		f.must(r.upWith(project.Request{RemoveOrphans: true}))
		f.must(r.Stop(r.ctx, []string{"shop-web"}))

		plan := f.rollBack(RollbackRequest{Jobs: before})
		if f.expect("job shop-web: stopped=true starts=2"); f.job("shop-web").TaskGroups[0].Tasks[0].Config["hostname"] != nil {
			t.Error("the stopped job has the new version, want the earlier one")
		}
		if len(plan.Warnings) != 2 || !strings.Contains(plan.Warnings[0], `"shop-worker" no longer exists`) {
			t.Errorf("warnings = %q, want one for each job", plan.Warnings)
		}
	})
}

func TestTagOfAFailedVersionIsLookedUpAgain(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", webAndMore, ".env", "WEB=hunter1")
		f.must(f.newRun().up())
		before, first := f.versions(), f.registry["app"]
		f.registry["app:2"] = "sha256:" + project.Digest([]byte("broken"))
		f.write("compose.yaml", "services:\n  web: {image: 'app:2'}\n  worker: {image: app, command: changed}\n")
		f.upDetached(project.Request{})
		f.rollBack(RollbackRequest{Jobs: before, KeepImpossible: true})

		f.registry["app"], f.registry["app:2"] = newDigest, newDigest
		f.upDetached(project.Request{})
		wantList(t, "images", []string{project.JobImages(f.job("shop-web"))[0].Reference, project.JobImages(f.job("shop-worker"))[0].Reference},
			"app:2@"+newDigest, "app@"+first)
	})
}

func TestRollbackKeepsPinOfStatefulJob(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", dbOnly+"  worker: {image: app}\n")
		f.must(f.newRun().up())
		before := f.versions()
		f.registry["app"] = newDigest
		f.must(f.newRun().upWith(project.Request{Pull: true}))

		plan := f.rollBack(RollbackRequest{Jobs: before, KeepStateful: true})
		wantList(t, "Jobs", plan.Jobs, "shop-worker")
		wantList(t, "Kept", plan.Kept, "shop-db")
		f.expect(`"Reference":"app@` + newDigest)
	})
}

// A restore on another node, or `up --node`, changes the pin after the earlier revision.
func TestRollbackLeavesStatefulJobOnTheNodeOfItsData(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		deploy := func(version string, node cluster.ID) {
			f.write("compose.yaml", strings.NewReplacer("VERSION", version, "NODE", nodeNames[node]).Replace(`services:
  files: {image: app, command: [VERSION], volumes: ['/srv/no-such-shop:/srv'], x-cluster: {node: NODE}}
  worker: {image: app, x-cluster: {node: NODE}}
`))
			f.must(f.newRun().upWith(project.Request{Node: node}))
		}
		deploy("one", nodeA)
		before := f.versions()
		deploy("two", nodeB)
		f.rollBack(RollbackRequest{Jobs: before})
		for id, want := range map[string]string{"shop-files": "b", "shop-worker": "a"} {
			pin := cluster.Constraint{LTarget: "${node.unique.name}", Operand: "=", RTarget: want}
			if got := f.job(id).TaskGroups[0].Constraints; !slices.Contains(got, pin) {
				t.Errorf("constraints of %s = %v, want %v", id, got, pin)
			}
		}
		if spec := toJSON(t, f.job("shop-files")); !strings.Contains(spec, `"one"`) || strings.Contains(spec, nodeA.String()) {
			t.Errorf("shop-files = %s, want its earlier command, without the ID of node a", spec)
		}
	})
}

// This is the sequence that restores a backup: stop, roll back, start.
func TestRollbackOfStoppedProjectLeavesMigrationToTheStart(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployMigration()
		before := f.versions()
		f.write("compose.yaml", strings.Replace(withMigration, "migrate: {image: app,", "migrate: {image: app, hostname: next,", 1))
		r := f.newRun()
		f.must(r.up())
		f.must(r.Stop(r.ctx, []string{"shop-db", "shop-web"}))

		plan := f.rollBack(RollbackRequest{Jobs: before})
		f.expect("job shop-migrate: stopped=true starts=2")
		wantList(t, "Warnings", plan.Warnings, `job "shop-migrate" gets its earlier version, and is stopped because job "shop-db" is: it runs when you start the project`)

		r = f.newRun()
		f.must(r.Load(r.ctx))
		if r.Record().HasStopped(f.job("shop-migrate")) {
			t.Error("the migration counts as removed by the rollback, so starting the project would skip it")
		}
	})
}

const migratesOverNetwork = dbOnly + "  migrate: {image: tool, hostname: old, depends_on: [db], deploy: {mode: replicated-job}}\n" +
	"  web: {image: app, hostname: old, depends_on: [db]}\n"

func TestMigrationOfAnotherServicesDataIsKept(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.registry["tool"] = f.registry["app"]
		f.write("compose.yaml", migratesOverNetwork)
		f.must(f.newRun().up())
		before := f.versions()
		f.write("compose.yaml", strings.ReplaceAll(migratesOverNetwork, "old", "new"))
		f.must(f.newRun().up())

		r, plan, err := f.planRollback(RollbackRequest{Jobs: before, KeepStateful: true})
		f.must(err)
		wantList(t, "Jobs", plan.Jobs, "shop-web")
		wantList(t, "Kept", plan.Kept, "shop-migrate")
		stateful, volumes, err := r.ChangedData(r.ctx, []string{"shop-migrate", "shop-web"})
		f.must(err)
		wantList(t, "stateful", stateful, "shop-migrate")
		wantList(t, "volumes", volumes, project.WrittenVolumes(f.job("shop-db"))...)

		f.registry["tool@"+newDigest] = newDigest
		update, err := r.PlanImageUpdate(r.ctx, ImageUpdateRequest{Digests: map[string]string{"tool": newDigest}})
		if f.must(err); len(update.Jobs) != 1 || len(update.Writes[0].Volumes) != 2 {
			t.Errorf("plan = %s, want the migration, and a backup of the two volumes of db", toJSON(t, update))
		}
	})
}
