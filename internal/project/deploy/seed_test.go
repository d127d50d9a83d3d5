package deploy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
)

// stateVolume returns the volume that replaces ./state.
func (c *fakeCluster) stateVolume() *fakeVolume {
	for name, v := range c.volumes {
		if strings.HasPrefix(name, "shop_state-") {
			return v
		}
	}
	return nil
}

// questions plans a deployment, and returns the kinds of its confirmations.
func (f *fixture) questions(r *testRun, request project.Request) (plan *project.Plan, kinds string) {
	f.t.Helper()
	plan, err := r.plan(request)
	f.must(err)
	for _, c := range plan.Confirmations {
		kinds = strings.TrimSpace(kinds + " " + string(c.Kind))
	}
	return plan, kinds
}

func (r *testRun) warnings() (text string) {
	for _, event := range r.events {
		if w, ok := event.(Warning); ok {
			text += w.String() + "\n"
		}
	}
	return text
}

func TestReseedAsksAboutWhatAContainerWritesWhenItStops(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		edited("state/settings", "changed")(f)
		r := f.newRun()
		plan, kinds := f.questions(r, project.Request{Reseed: true})
		if wantError[*StaleError](t, r.apply(plan)); kinds != "" {
			t.Errorf("the first plan asks about %s, want no question", kinds)
		}
		f.expect(`settings:old\+saved`, "shop-db.*running")
		if plan, kinds = f.questions(r, project.Request{Reseed: true}); kinds != "overwrite" {
			t.Errorf("the second plan asks about %q, want overwrite", kinds)
		}
		f.must(r.apply(plan))
		f.expect(`settings:changed\]`)
	})
}

func TestReseedDeletesOnlyForTheCheckoutThatWasCopied(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("state/photo", "1")
		f.deployShop()
		f.must(os.Remove(filepath.Join(f.dir, "state/photo")))
		other := &fixture{f.fakeCluster, t.TempDir()}
		other.writeShop()
		f.must(other.newRun().upWith(project.Request{Reseed: true}))
		f.expect("photo:1", "shop-db.*starts=1")

		r := f.newRun()
		plan, kinds := f.questions(r, project.Request{Reseed: true})
		if f.must(r.apply(plan)); kinds != "delete-files" {
			t.Errorf("the plan asks about %q, want delete-files", kinds)
		}
		f.expect("!photo")
	})
}

func TestReseedWithAnOldNodeAsksAndKeepsDatabasesWhole(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.oldServers = true
		edited("state/new", "1")(f)
		r := f.newRun()
		plan, kinds := f.questions(r, project.Request{Reseed: true})
		if f.must(r.apply(plan)); kinds != "overwrite" {
			t.Errorf("the plan asks about %q, want overwrite", kinds)
		}
		f.expect("new:1")
		f.write("state/rows-wal", "1")
		if _, err := r.plan(project.Request{Reseed: true}); err == nil || !strings.Contains(err.Error(), "database rows") {
			t.Errorf("error = %v, want a refusal to replace the database", err)
		}
	})
}

func TestReseedRefusesDatabaseThatAnotherServiceUses(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		f.write("compose.yaml", dbOnly+"  worker: {image: app, volumes: ['./state:/state']}")
		f.must(f.newRun().up())
		f.write("state/rows-wal", "1")
		_, err := f.newRun().plan(project.Request{Reseed: true, Services: []string{"db"}})
		if err == nil || !strings.Contains(err.Error(), `service "worker" also uses`) {
			t.Errorf("error = %v, want one that names worker", err)
		}
	})
}

func TestChangesAreReportedDuringCopyAndBeforeRestart(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		r := f.newRun()
		r.connection.onWrite = func(point string) {
			if strings.HasPrefix(point, "after upload") {
				f.write("state/rows", "written meanwhile")
			}
		}
		f.must(r.up())
		f.must(r.Load(r.ctx))
		services, err := r.Services(r.ctx, nil, false)
		f.must(err)
		r.WarnOfChangedPaths(r.ctx, r.in.Files, services)
		if got := r.warnings(); !strings.Contains(got, "changed while it was copied") || !strings.Contains(got, "overwrite rows there") {
			t.Errorf("warnings:\n%s", got)
		}
	})
}
