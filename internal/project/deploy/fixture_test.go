// This file runs the engine on a Compose project and a simulated cluster.

package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/project/projectdir"
	"github.com/cluster/cluster/internal/rollout/rollouttest"
)

const projectName = "shop"

var home = project.Origin{Location: "/home/shop"}

// fixture is a project's directory and a cluster.
type fixture struct {
	*fakeCluster
	dir string
}

// simulate runs a test in fake time.
func simulate(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) { test(t, &fixture{newFakeCluster(t), t.TempDir()}) })
}

func TestFakeSchedulesLikeRealCluster(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		rollouttest.Play(t, &fakeClient{fakeCluster: f.fakeCluster}, func() { time.Sleep(time.Second) })
	})
}

// write writes pairs of file names and contents.
func (f *fixture) write(files ...string) {
	f.t.Helper()
	for pair := range slices.Chunk(files, 2) {
		file := filepath.Join(f.dir, pair[0])
		f.must(os.MkdirAll(filepath.Dir(file), 0o755))
		f.must(os.WriteFile(file, []byte(pair[1]), 0o644))
	}
}

func (f *fixture) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// expect checks that the cluster's description matches each pattern, except those that start with "!".
func (f *fixture) expect(patterns ...string) {
	f.t.Helper()
	state := f.describe()
	for _, pattern := range patterns {
		if expression, negated := strings.CutPrefix(pattern, "!"); regexp.MustCompile(expression).MatchString(state) == negated {
			f.t.Errorf("the cluster has:\n%s\nwant %s", state, pattern)
		}
	}
}

// loadedProjects caches projects by their Compose file and .env, because loading them is slow.
var loadedProjects sync.Map

func (f *fixture) load() *composefile.Project {
	file := filepath.Join(f.dir, "compose.yaml")
	text, _ := os.ReadFile(file)
	env, _ := os.ReadFile(filepath.Join(f.dir, ".env"))
	key := string(text) + string(env)
	if p, cached := loadedProjects.Load(key); cached {
		return p.(*composefile.Project)
	}
	p, err := composefile.Load(f.t.Context(), composefile.Options{Name: projectName, Files: []string{file}})
	f.must(err)
	loadedProjects.Store(key, p)
	return p
}

// testRun is one command: an engine with its own connection.
type testRun struct {
	*Engine
	connection *fakeClient
	ctx        context.Context
	interrupt  context.CancelFunc
	in         Input
	events     []Event
}

func (f *fixture) newRun() *testRun {
	r := f.newRunOf(nil)
	r.in.Source = &composefile.Translator{Project: f.load(), Files: r.in.Files}
	return r
}

func (f *fixture) newRunOf(source project.Source) *testRun {
	r := &testRun{connection: &fakeClient{fakeCluster: f.fakeCluster, dir: f.dir}}
	r.ctx, r.interrupt = context.WithTimeout(f.t.Context(), time.Hour)
	r.in = Input{Source: source, Files: &projectdir.Files{Dir: f.dir}, Uploader: r.connection, Builder: r.connection}
	r.Engine = New(Config{Name: projectName, Namespace: cluster.DefaultNamespace, Client: r.connection, Holder: "ada",
		OnEvent: func(e Event) { r.events = append(r.events, e) }})
	return r
}

// kill ends the run without letting it make another request.
func (r *testRun) kill() {
	r.connection.offline.Store(true)
	r.interrupt()
}

// forbidWrites fails the test if the run writes, until the returned function is called.
func (r *testRun) forbidWrites() (allow func()) {
	before := r.connection.onWrite
	r.connection.onWrite = func(point string) { r.connection.t.Errorf("reached %q, want no write", point) }
	return func() { r.connection.onWrite = before }
}

// plan returns a plan that has been stored as JSON. Every test thus checks that such a plan applies,
// that it has none of the secrets, which all start with "hunter", and that planning does not write.
func (r *testRun) plan(request project.Request) (*project.Plan, error) {
	defer r.forbidWrites()()
	request.Origin = cmp.Or(request.Origin, home)
	plan, err := r.Plan(r.ctx, r.in, request)
	return roundTrip(r.connection.t, plan), err
}

func roundTrip[T any](t *testing.T, plan *T) (decoded *T) {
	text := toJSON(t, plan)
	if strings.Contains(text, "hunter") {
		t.Errorf("plan = %s, want no secret value", text)
	}
	if err := json.Unmarshal([]byte(text), &decoded); err != nil {
		t.Error(err)
	}
	return decoded
}

func (r *testRun) apply(plan *project.Plan) error {
	return r.Apply(r.ctx, r.in, plan, ApplyOptions{Confirmed: plan.Confirmations})
}

func (r *testRun) upWith(request project.Request) error {
	if err := r.AwaitUnlocked(r.ctx); err != nil {
		return err
	}
	plan, err := r.plan(request)
	if err != nil {
		return err
	}
	return r.apply(plan)
}

func (r *testRun) up() error { return r.upWith(project.Request{}) }

func (r *testRun) down(request DownRequest) error {
	allow := r.forbidWrites()
	plan, err := r.PlanDown(r.ctx, request)
	if allow(); err != nil {
		return err
	}
	return r.Down(r.ctx, roundTrip(r.connection.t, plan), plan.Confirmations)
}

// statuses lists the ServiceChanged events.
func (r *testRun) statuses() string {
	var all []string
	for _, event := range r.events {
		if e, ok := event.(ServiceChanged); ok {
			all = append(all, e.Service+" "+string(e.Status))
		}
	}
	return strings.Join(all, ", ")
}

// The services of the project that most tests deploy.
const (
	dbOnly = `
volumes: {data: {}}
services:
  db: {image: app, environment: {PASSWORD: $DB}, volumes: ["data:/data", "./state:/state"]}
`
	dbAndWeb = dbOnly + `
  web:
    build: web
    environment: {TOKEN: $WEB}
    volumes: ["./site.conf:/site.conf:ro"]
    depends_on: {db: {condition: service_healthy, restart: true}}
`
)

func (f *fixture) writeShop() {
	f.write("compose.yaml", dbAndWeb, ".env", "DB=hunter1\nWEB=hunter2", "site.conf", "one", "web/source", "1",
		"state/rows", "seed", "state/settings", "old")
}

func (f *fixture) deployShop() {
	f.t.Helper()
	f.writeShop()
	f.must(f.newRun().up())
}

func wantError[E error](t *testing.T, err error) E {
	t.Helper()
	found, ok := errors.AsType[E](err)
	if !ok {
		t.Fatalf("error = %v, want a %T", err, found)
	}
	return found
}

// advanceClock lets the fake time of simulate pass, and returns once the cluster is idle.
func (f *fixture) advanceClock(d time.Duration) {
	synctest.Sleep(d)
}
