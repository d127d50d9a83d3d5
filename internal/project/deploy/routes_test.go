package deploy

import (
	"maps"
	"slices"
	"testing"

	"github.com/cluster/cluster/internal/project"
)

const (
	frontOnly     = "services:\n  front: {image: app, x-cluster: {host: a.test, port: 80}}\n"
	frontAndAdmin = frontOnly + "  admin: {image: app, x-cluster: {host: b.test, port: 80}}\n"
)

func (f *fixture) expectRoutes(jobs ...string) project.Record {
	f.t.Helper()
	r := f.newRunOf(nil)
	f.must(r.Load(r.ctx))
	wantList(f.t, "Routes", slices.Sorted(maps.Keys(r.record.Routes)), jobs...)
	return r.record
}

func TestRoutesOfPurgedJobStayUntilProjectRemovesThem(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		purge := func(id string) {
			r := f.newRunOf(nil)
			f.must(r.deregister(r.ctx, id, true))
		}
		f.write("compose.yaml", frontAndAdmin)
		f.must(f.newRun().up())
		purge("shop-admin")
		f.must(f.newRun().upWith(project.Request{Services: []string{"front"}}))
		f.expectRoutes("shop-admin", "shop-front")

		f.write("compose.yaml", frontOnly)
		f.must(f.newRun().up())
		f.expectRoutes("shop-front")

		purge("shop-front")
		f.must(f.newRun().down(DownRequest{}))
		f.expectRoutes()
	})
}

func TestRollbackWithdrawsRoutesOfNewService(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", frontOnly)
		f.must(f.newRun().up())
		before := f.versions()
		f.write("compose.yaml", frontAndAdmin)
		f.must(f.newRun().up())
		after := f.versions()

		f.rollBack(RollbackRequest{Jobs: before})
		if !f.expectRoutes("shop-front").HasWithdrawn(f.job("shop-admin")) {
			t.Error("the stopped job still declares its routes")
		}
		f.rollBack(RollbackRequest{Jobs: after})
		f.expectRoutes("shop-admin", "shop-front")
	})
}

func TestDownRemovesNoRouteWhileAnotherRuns(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", frontOnly+"  admin: {image: app, depends_on: [front]}\n")
		f.must(f.newRun().up())
		r, frontStopped := f.newRun(), false
		r.config.OnEvent = func(e Event) {
			if changed, ok := e.(ServiceChanged); ok && changed == (ServiceChanged{"admin", ServiceRemoved}) {
				frontStopped = f.job("shop-front").Stop
			}
		}
		if f.must(r.down(DownRequest{})); !frontStopped {
			t.Error("admin was removed while front ran")
		}
	})
}
