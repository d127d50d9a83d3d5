package deploy

import (
	"context"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

func TestDownRefusesThePlanOfAnotherProject(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		for _, edit := range []func(*project.Removal){
			func(plan *project.Removal) { plan.Project = "blog" },
			func(plan *project.Removal) { plan.Namespace = "staging" },
		} {
			r := f.newRun()
			plan, err := r.PlanDown(r.ctx, DownRequest{Volumes: true})
			f.must(err)
			edit(plan)
			wantErrorText(t, r.Down(r.ctx, plan, plan.Confirmations), "it is for project")
			f.expect("shop-db.*running", "volume shop_data")
		}
	})
}

func TestDownKeepsVolumesIfAJobCannotBeStopped(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		r := f.newRun()
		r.connection.forbidden = func(write string) bool { return strings.HasSuffix(write, " shop-db") }
		wantErrorText(t, r.down(DownRequest{Volumes: true}), "permission denied")
		f.expect("shop-db.*running", "volume shop_data")
	})
}

func TestDownKeepsTheAnonymousVolumesOfRemainingJobs(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.imageVolumes = []string{"/data"}
		f.write("compose.yaml", "services:\n  db: {image: app}\n  web: {image: app}")
		f.must(f.newRun().up())
		for i, job := range []string{"shop-db", "shop-web"} {
			v := cluster.AnonymousVolume{ID: cluster.ID{byte(i + 1)}, JobID: job, Path: "/data"}
			f.anonymous = append(f.anonymous, api.AnonymousVolume{AnonymousVolume: v})
		}
		f.must(f.newRun().down(DownRequest{Volumes: true, Jobs: []string{"shop-web"}}))
		if len(f.anonymous) != 1 || f.anonymous[0].JobID != "shop-db" {
			t.Errorf("the volumes %+v remain, want that of shop-db", f.anonymous)
		}
	})
}

func TestUnusedDirectoryIsUnregisteredOnlyWithoutLoss(t *testing.T) {
	for name, c := range map[string]struct{ moved, awaitsCopy, kept bool }{
		"unused":                      {},
		"its volume has been moved":   {moved: true, kept: true}, // deleting it would now delete data
		"it is the source for a copy": {awaitsCopy: true, kept: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.deployStateInPlace()
				r := f.newRun()
				f.must(r.Load(r.ctx))
				volume := r.record.Paths["state"].Volume
				if c.moved {
					f.commit(func() { f.volumes[volume].HostPath = "/var/lib/cluster" })
				}
				f.must(r.withLock(r.ctx, func(ctx context.Context) error {
					r.record.Paths["state"] = project.Path{Volume: "copy", WasInPlace: c.awaitsCopy}
					return (&applier{translation: &translation{Engine: r.Engine}}).unregisterDirectories(ctx)
				}))
				if kept := f.volumes[volume] != nil; kept != c.kept {
					t.Errorf("volume %q is kept: %v, want %v", volume, kept, c.kept)
				}
			})
		})
	}
}
