package deploy

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/testhost"
)

// interruptScenario is a change that is interrupted at each of its writes.
type interruptScenario struct {
	prepare func(*fixture)
	change  func(*testRun) error
	want    []string // of the result; see fixture.expect
}

func upWith(request project.Request) func(*testRun) error {
	return func(r *testRun) error { return r.upWith(request) }
}

func downWith(request DownRequest) func(*testRun) error {
	return func(r *testRun) error { return r.down(request) }
}

// edited deploys the shop, and then changes its files.
func edited(files ...string) func(*fixture) {
	return func(f *fixture) {
		f.deployShop()
		f.write(files...)
	}
}

// editedOnBothSides changes a file locally and in its volume.
func editedOnBothSides(f *fixture) {
	edited("state/settings", "changed")(f)
	f.commit(func() { f.stateVolume().files["settings"] += "+edited" })
}

var interruptScenarios = map[string]interruptScenario{
	"first deployment": {(*fixture).writeShop, (*testRun).up,
		[]string{`shop-db.*running.*hunter1`, `shop-web.*running.*hunter2`, `rows:seed\+row settings:old\]`}},
	"changed secret and file": {edited(".env", "DB=hunter3\nWEB=hunter2", "site.conf", "two"), (*testRun).up,
		[]string{`shop-db.*running.*hunter3`, `PASSWORD:hunter1 `, `shop-web.*starts=2`, `rows:seed\+row\+row `}},
	"restarted dependent": {edited(".env", "DB=hunter3\nWEB=hunter2"), (*testRun).up,
		[]string{`shop-web.*starts=2`}},
	"reseed": {editedOnBothSides, upWith(project.Request{Reseed: true}),
		[]string{`rows:seed\+row\+row settings:changed\]`, `shop-db.*running`, `shop-web.*starts=2`}},
	"conversion to a volume": {(*fixture).deployStateInPlace, convertState,
		[]string{`shop_state-\w+: ready on b, map\[rows:seed\+row settings:old\]`, `shop-db.*running`, `!volume shop_\S+-state-`}},
	"takeover": {(*fixture).runInDocker, takeOver,
		[]string{`shop_data: ready on ., map\[rows:orders\+row\]`, `shop_db-cache\S+: ready on ., map\[rows:cached\+row\]`, `"Format":1`}},
	"rebuild and prune": {buildOften, upWith(project.Request{Rebuild: true}),
		[]string{`shop-db.*starts=1`, `shop-web.*starts=2`, `image .*build-last`, `image .*build-1`, `!image .*build-2`}},
	"orphan": {edited("compose.yaml", dbOnly), upWith(project.Request{RemoveOrphans: true}),
		[]string{`!job shop-web`, `!hunter2`, `!DependsOn`, `shop-db.*starts=1`}},
	"first registration": {func(f *fixture) { f.write(smbFiles...) }, (*testRun).up,
		[]string{`shop-db.*running`, `account:ada/hunter1`}},
	"changed share password": {deployed(smbFiles, ".env", "PASSWORD=hunter2"), (*testRun).up,
		[]string{`shop-db.*starts=1`, `account:ada/hunter2`}},
	"down with a share": {deployed(smbFiles), downWith(DownRequest{Volumes: true}),
		[]string{`!job |shop_|compose/shop/`}},
	"down": {edited(), downWith(DownRequest{}),
		[]string{`!job |image |hunter`, `rows:seed\+row `, `volume shop_data`}},
	"down with volumes": {edited(), downWith(DownRequest{Volumes: true}),
		[]string{`!job |image |hunter|shop_|compose/shop`}},
}

// canceledScenarios are also ended as by Ctrl-C, which differs from a kill only in releasing the lock.
var canceledScenarios = []string{"changed secret and file", "down with volumes"}

// buildOften leaves as many builds as are kept, and a source for one more.
func buildOften(f *fixture) {
	f.deployShop()
	for i := range KeptImageTags {
		f.write("web/source", strconv.Itoa(i+2))
		r := f.newRun()
		f.must(r.Build(r.ctx, r.connection, "web"))
	}
	f.write("web/source", "last")
}

// forEachInterruption runs the scenario once for each point before and after a write, and ends it there.
// With -short, it takes every third point.
func (s interruptScenario) forEachInterruption(t *testing.T, end func(*testRun), check func(f *fixture, point string)) {
	prepared := &fixture{dir: t.TempDir()}
	synctest.Test(t, func(t *testing.T) {
		prepared.fakeCluster = newFakeCluster(t)
		s.prepare(prepared)
	})
	step := 1
	if testing.Short() {
		step = 3 // odd, so that it alternates between before and after
	}
	for at, more := 1, true; more && !t.Failed(); at += step {
		synctest.Test(t, func(t *testing.T) {
			f := &fixture{prepared.clone(t), prepared.dir}
			r, passed, reached := f.newRun(), 0, ""
			r.connection.onWrite = func(point string) {
				if passed++; passed == at {
					reached = point
					end(r)
				}
			}
			_ = s.change(r) // it succeeds if only cleaning up is left
			if more = reached != ""; more {
				check(f, fmt.Sprintf("%s (point %d)", reached, at))
			} else if at == 1 {
				t.Error("the change makes no write, want some")
			}
		})
	}
}

func TestNextRunCompletesInterruptedChange(t *testing.T) {
	testhost.Slow(t)
	for name, s := range interruptScenarios {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var want string
			simulate(t, func(t *testing.T, f *fixture) {
				s.prepare(f)
				f.must(s.change(f.newRun()))
				f.expect(append(s.want, "!locked=true|holder|current=false")...)
				want = f.describe()
			})
			resume := func(f *fixture, point string) {
				if err := s.change(f.newRun()); err != nil {
					f.t.Fatalf("%s: the next run returns %v, want nil", point, err)
				}
				if got := f.describe(); got != want {
					f.t.Errorf("%s: the next run leaves:\n%s\nwant:\n%s", point, got, want)
				}
			}
			s.forEachInterruption(t, (*testRun).kill, func(f *fixture, point string) { resume(f, "killed "+point) })
			if !slices.Contains(canceledScenarios, name) {
				return
			}
			s.forEachInterruption(t, func(r *testRun) { r.interrupt() }, func(f *fixture, point string) {
				f.expect("!locked=true|holder")
				resume(f, "canceled "+point)
			})
		})
	}
}

func TestUpAfterInterruptedDownKeepsData(t *testing.T) {
	testhost.Slow(t)
	t.Parallel()
	interruptScenarios["down"].forEachInterruption(t, (*testRun).kill, func(f *fixture, point string) {
		if err := f.newRun().up(); err != nil {
			f.t.Fatalf("killed %s: up returns %v, want nil", point, err)
		}
		f.expect(`shop-db.*running.*current=true.*hunter1`, `shop-web.*running.*current=true.*hunter2`, `rows:seed\+row`)
	})
}

func TestDownAfterInterruptedUpLeavesNoJobSecretOrVolume(t *testing.T) {
	testhost.Slow(t)
	t.Parallel()
	interruptScenarios["first deployment"].forEachInterruption(t, (*testRun).kill, func(f *fixture, point string) {
		if err := f.newRun().down(DownRequest{Volumes: true}); err != nil {
			f.t.Fatalf("killed %s: down returns %v, want nil", point, err)
		}
		f.expect(`!job |hunter|shop_|compose/shop/|compose-files|holder`)
	})
}

func TestInterruptedRestoreIsNotCompletedAsEmptyVolume(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		f.commit(func() {
			f.volumes["shop_data"].State = cluster.VolumePending
			f.volumes["shop_data"].MarkRestoreTarget()
		})
		wantError[*project.InvalidError](t, f.newRun().up())
		f.expect("shop_data: pending")
	})
}
