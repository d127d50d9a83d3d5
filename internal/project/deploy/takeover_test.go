package deploy

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/testhost"
)

const inDocker = `
volumes: {data: {}}
services:
  db: {image: app, volumes: ["data:/data", /cache]}
  web: {image: app, depends_on: [db]}
`

// fakeDocker has the project inDocker, with its volumes in a directory.
type fakeDocker struct {
	project.DockerDeployment
	stopped []string
}

func (f *fixture) runInDocker() {
	f.write("compose.yaml", inDocker, "docker/shop_data/rows", "orders", "docker/3f9a/rows", "cached")
}

func (r *testRun) withDocker() *fakeDocker {
	d := &fakeDocker{DockerDeployment: project.DockerDeployment{Volumes: map[string]project.DockerVolume{}, Containers: []project.DockerContainer{
		{Name: "shop-db-1", Service: "db", Number: 1, Dir: home.Location, Running: true, Volumes: map[string]string{"/data": "shop_data", "/cache": "3f9a"}},
		{Name: "shop-web-1", Service: "web", Number: 1, Dir: home.Location, Running: true}}}}
	for _, name := range []string{"shop_data", "3f9a"} {
		d.Volumes[name] = project.DockerVolume{Dir: filepath.Join(r.in.Files.Dir, "docker", name)}
	}
	r.in.Docker = d
	return d
}

func (d *fakeDocker) Inspect(context.Context, string, []string) (project.DockerDeployment, error) {
	return d.DockerDeployment, nil
}

func (d *fakeDocker) Stop(_ context.Context, c project.DockerContainer) error {
	d.stopped = append(d.stopped, c.Name)
	d.Containers[slices.IndexFunc(d.Containers, func(other project.DockerContainer) bool { return other.Name == c.Name })].Running = false
	return nil
}

var fromDocker = project.Request{FromDocker: true}

// takeOver continues with the containers stopped, once an earlier run has started to copy.
func takeOver(r *testRun) error {
	d := r.withDocker()
	if err := r.Load(r.ctx); err == nil && len(r.record.Imports) > 0 {
		d.Containers[0].Running, d.Containers[1].Running = false, false
	}
	return r.upWith(fromDocker)
}

func TestTakeoverStopsContainersBeforeItCopies(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.runInDocker()
		r := f.newRun()
		d := r.withDocker()
		r.connection.onWrite = func(point string) {
			if got := strings.Join(d.stopped, " "); strings.Contains(point, "upload") && got != "shop-web-1 shop-db-1" {
				t.Errorf("%s, the stopped containers are %q, want web and then db", point, got)
			}
		}
		f.must(r.upWith(fromDocker))
		f.expect(`rows:orders\+row`, `rows:cached\+row`)
		allow := r.forbidWrites()
		f.must(r.upWith(fromDocker))
		allow()
		d.Containers[0].Running = true // the user went back to Docker
		wantErrorText(t, r.upWith(fromDocker), "the cluster has it already")
	})
}

func TestDockersDataIsNotLeftBehindInSilence(t *testing.T) {
	for name, c := range map[string]struct {
		files   string
		change  func(*fakeDocker)
		request project.Request
		want    string // in the questions, or in the error
	}{
		"without the flag": {inDocker, nil, project.Request{}, "volume shop_data, volume 3f9a"},
		"after down":       {inDocker, func(d *fakeDocker) { d.Containers = nil }, project.Request{}, "(volume shop_data)"},
		"live files": {strings.Replace(inDocker, "/cache", "./docker:/cache", 1), func(d *fakeDocker) { clear(d.Volumes) }, project.Request{},
			"can be writing"},
		"empty volumes": {inDocker, func(d *fakeDocker) {
			d.Volumes = map[string]project.DockerVolume{"shop_data": {Empty: true}}
		}, project.Request{}, ""},
		"volume of an image": {strings.Replace(inDocker, ", /cache", "", 1), nil, fromDocker, "/cache in shop-db-1"},
		"other directory":    {inDocker, func(d *fakeDocker) { d.Containers[1].Dir = "/srv/shop" }, fromDocker, "another directory, /srv/shop"},
		"other writer": {inDocker, func(d *fakeDocker) { d.Volumes["3f9a"] = project.DockerVolume{Writers: []string{"cron"}} }, fromDocker,
			"container cron"},
		"not root": {inDocker, func(d *fakeDocker) { d.Volumes["3f9a"] = project.DockerVolume{Unreadable: "denied"} }, fromDocker, "as root"},
		"nothing":  {inDocker, func(d *fakeDocker) { *d = fakeDocker{} }, fromDocker, "no Docker Engine on this host has"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.runInDocker()
				f.write("compose.yaml", c.files)
				r := f.newRun()
				if d := r.withDocker(); c.change != nil {
					c.change(d)
				}
				got := ""
				if plan, err := r.plan(c.request); err != nil {
					got = err.Error()
				} else if len(plan.Confirmations) > 0 {
					got = plan.Confirmations[0].Question
				}
				if !strings.Contains(got, c.want) || c.want == "" && got != "" {
					t.Errorf("got %q, want %q", got, c.want)
				}
			})
		})
	}
}

func TestTakeoverCreatesExternalVolumeWithoutOwningIt(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.runInDocker()
		f.write("compose.yaml", strings.Replace(inDocker, "data: {}", "data: {external: true, name: shop_data}", 1))
		f.must(takeOver(f.newRun()))
		f.must(f.newRun().down(DownRequest{Volumes: true}))
		f.expect(`shop_data.*rows:orders`, "!volume shop_db-cache")
	})
}

func TestPlainUpNeverStartsOnAnUnfinishedImport(t *testing.T) {
	testhost.Slow(t)
	t.Parallel()
	interruptScenarios["takeover"].forEachInterruption(t, (*testRun).kill, func(f *fixture, point string) {
		r := f.newRun()
		r.withDocker()
		f.must(r.AwaitUnlocked(r.ctx))
		if plan, err := r.plan(project.Request{}); err == nil && len(plan.Confirmations) == 0 {
			f.must(r.apply(plan))
			f.expect("rows:orders", "rows:cached")
		}
	})
}

// goBackToDocker removes the services after a move. Docker then writes to its volume, and stops again.
func (f *fixture) goBackToDocker() func() *testRun {
	f.runInDocker()
	f.must(takeOver(f.newRun()))
	f.must(f.newRun().down(DownRequest{}))
	f.write("docker/shop_data/rows", "newer orders")
	return func() *testRun {
		r := f.newRun()
		r.withDocker().Containers = nil
		return r
	}
}

func TestSecondMoveDoesNotStartOnTheFirstCopy(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		newRun := f.goBackToDocker()
		wantErrorText(t, newRun().upWith(fromDocker), "`cluster volume delete shop_data`")

		r := newRun()
		plan, err := r.plan(project.Request{})
		if f.must(err); len(plan.Confirmations) != 1 || !strings.Contains(plan.Confirmations[0].Question, "since the move (shop_data)") {
			t.Fatalf("confirmations = %v, want one about shop_data alone", plan.Confirmations)
		}
		f.must(r.apply(plan))
		f.must(f.newRun().down(DownRequest{}))
		if _, kinds := f.questions(newRun(), project.Request{}); kinds != "" {
			t.Errorf("after the answer, the plan asks about %q again", kinds)
		}
	})
}

func TestTakeoverNamesWhatItLeavesBehind(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.runInDocker()
		f.write("compose.yaml", strings.Replace(inDocker, "depends_on: [db]", "profiles: [web]", 1))
		r := f.newRun()
		d := r.withDocker()
		d.Volumes["shop_uploads"], d.Volumes["shop_empty"] = project.DockerVolume{}, project.DockerVolume{Empty: true}
		plan, err := r.plan(fromDocker)
		if f.must(err); len(plan.Confirmations) != 1 || !strings.Contains(plan.Confirmations[0].Question, "(shop-web-1)") {
			t.Errorf("confirmations = %v, want one about shop-web-1 alone", plan.Confirmations)
		}
		if !strings.Contains(r.warnings(), "(shop_uploads)") {
			t.Errorf("warnings:\n%s", r.warnings())
		}
	})
}

func TestExternalVolumeInDockerIsPointedOut(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.runInDocker()
		f.write("compose.yaml", strings.Replace(inDocker, "data: {}", "data: {external: true, name: shop_data}", 1))
		r := f.newRun()
		r.withDocker()
		if _, err := r.plan(project.Request{}); !strings.Contains(r.warnings(), `has the external volume "shop_data"`) {
			t.Errorf("error = %v, with the warnings:\n%s", err, r.warnings())
		}
	})
}
