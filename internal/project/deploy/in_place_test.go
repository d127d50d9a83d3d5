package deploy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/internal/project/composefile"
	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/jobspec/compose"
)

func (r *testRun) translator() *composefile.Translator { return r.in.Source.(*composefile.Translator) }

// onNode makes the run one on the node of its agent.
func (r *testRun) onNode(paths string) *testRun {
	r.translator().LocalNode, r.translator().Paths = nodeB, paths
	return r
}

func (f *fixture) deployInPlace() {
	f.t.Helper()
	f.writeShop()
	f.must(f.newRun().onNode(compose.PathsInPlace).up())
}

// deployStateInPlace deploys a project whose only path is ./state. Further paths would be copied.
func (f *fixture) deployStateInPlace() {
	f.t.Helper()
	f.writeShop()
	f.write("compose.yaml", dbOnly)
	f.must(f.newRun().onNode(compose.PathsInPlace).up())
	f.must(f.newRun().onNode(compose.PathsCopied).up())
}

func TestInterruptedConversionNeverCopiesAnotherCheckout(t *testing.T) {
	testhost.Slow(t)
	t.Parallel()
	interruptScenarios["conversion to a volume"].forEachInterruption(t, (*testRun).kill, func(f *fixture, point string) {
		laptop := &fixture{f.fakeCluster, t.TempDir()}
		laptop.write("compose.yaml", dbOnly, ".env", "DB=hunter1\nWEB=hunter2", "state/rows", "laptop")
		if err := laptop.newRun().up(); err != nil {
			wantErrorText(t, err, "its copy is incomplete")
		}
		f.expect("!laptop")
	})
}

func convertState(r *testRun) error {
	r.onNode("").translator().ToVolumes = map[string]*project.Replication{"state": nil}
	return r.up()
}

// directories returns the registered paths, below the project's directory.
func (f *fixture) directories() (all map[string]bool) {
	all = map[string]bool{}
	dir, err := filepath.EvalSymlinks(f.dir)
	f.must(err)
	for _, v := range f.volumes {
		if v.HostPath != "" {
			all[strings.Replace(v.HostPath, dir, ".", 1)] = v.NodeID == nodeB
		}
	}
	return all
}

func wantErrorText(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("error = %v, want one with %q", err, text)
	}
}

func TestPathsStayInPlace(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployInPlace()
		f.expect("shop-db.*running on b", "shop-web.*running on b", "volume shop_data: ready on b", `"Format":2`, "!seed|compose-files")
		laptop := f.newRun()
		laptop.forbidWrites()
		f.must(laptop.up())

		f.write("compose.yaml", dbAndWeb+"  worker: {image: app, volumes: ['./inbox:/inbox']}")
		wantErrorText(t, f.newRun().up(), "only if `up` runs on a node")
		f.must(f.newRun().onNode("").up())
		if got := f.directories(); len(got) != 3 || !got["."] || !got["./state"] || !got["./inbox"] {
			t.Errorf("registered directories = %v, want ., ./state and ./inbox on node b", got)
		}
		_, err := os.Stat(filepath.Join(f.dir, "inbox"))
		f.must(err)

		r := f.newRun()
		plan, err := r.PlanDown(r.ctx, DownRequest{Volumes: true})
		if f.must(err); len(plan.Confirmations) != 1 || !strings.Contains(plan.Confirmations[0].Question, "1 volume with all data (shop_data)") {
			t.Errorf("confirmations = %v, want one for shop_data alone", plan.Confirmations)
		}
	})
}

func TestDeployedPathsAreNotReplacedByTheirSource(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", dbOnly, ".env", "DB=hunter1", "state/rows", "seed")
		f.must(f.newRun().up())
		f.expect(`"Format":1`)
		r := f.newRun().onNode(compose.PathsInPlace)
		if f.must(r.up()); !strings.Contains(r.warnings(), "state stays in volume") {
			t.Errorf("warnings:\n%s", r.warnings())
		}
		f.expect("shop-db.*starts=1")
	})
}

func TestInPlaceWithoutPermissionCanBeUndone(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		r := f.newRun().onNode(compose.PathsInPlace)
		r.connection.deployOnly = true
		wantErrorText(t, r.up(), "needs the permission to register volumes")
		f.must(f.newRun().onNode(compose.PathsCopied).up())
		f.expect(`rows:seed\+row`, `"Format":1`)
	})
}

func TestMovedProjectKeepsItsPathsInPlace(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployInPlace()
		moved := &fixture{f.fakeCluster, t.TempDir()}
		moved.writeShop()
		r := moved.newRun().onNode("")
		if f.must(r.up()); !strings.Contains(r.warnings(), "is not used") || !f.directories()["./state"] {
			t.Errorf("a second checkout registers %v, with the warnings:\n%s", f.directories(), r.warnings())
		}
		f.must(os.RemoveAll(f.dir))
		f.must(moved.newRun().onNode("").up())
		if got := moved.directories(); len(got) != 2 || !got["."] || !got["./state"] {
			t.Errorf("registered directories = %v, want only the new ones", got)
		}
	})
}

func TestMovedVolumeIsNotConvertedFromItsOldDirectory(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployInPlace()
		f.commit(func() {
			for _, v := range f.volumes {
				v.HostPath = "/var/lib/cluster"
			}
		})
		wantErrorText(t, convertState(f.newRun()), "no longer has its data")
	})
}

func TestRenamedPathKeepsItsVolume(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployShop()
		renamed := strings.Replace(dbAndWeb, "./state:", "./db:", 1)
		f.write("compose.yaml", renamed)
		f.must(os.Rename(filepath.Join(f.dir, "state"), filepath.Join(f.dir, "db")))
		f.must(f.newRun().up())
		f.expect("shop-db.*starts=1", "!volume shop_db-")

		f.write("compose.yaml", renamed+"  worker: {image: app, volumes: ['./state:/state']}", "state/rows", "other")
		f.must(f.newRun().up())
		f.expect(`rows:seed\+row `, `rows:other\+row\]`)

		f.write("compose.yaml", strings.Replace(dbAndWeb, "./state:", "./edited:", 1), "edited/rows", "stale")
		f.must(os.RemoveAll(filepath.Join(f.dir, "db")))
		if _, kinds := f.questions(f.newRun(), project.Request{}); kinds != "separate-copy" {
			t.Errorf("the plan asks about %q, want separate-copy", kinds)
		}
	})
}

func TestDirectoryOfAnotherProjectIsNotCopiedInSilence(t *testing.T) {
	for theirs, want := range map[project.Storage][2]string{
		project.InVolume: {"separate-copy", "separate-copy"},
		project.InPlace:  {"separate-copy", ""},
		project.Shipped:  {"", ""},
	} {
		simulate(t, func(t *testing.T, f *fixture) {
			f.writeShop()
			other := project.Record{Dir: filepath.Join(f.dir, "other"), Paths: map[string]project.Path{"../state": {Storage: theirs}}}
			f.commit(func() {
				f.jobs["other-app"] = &fakeJob{versions: []*cluster.Job{{ID: "other-app", Meta: map[string]string{project.MetaProject: "other"}}}}
				f.storeVariableLocked(cluster.Variable{Path: "compose/other", Items: map[string]string{recordItem: other.Encode()}})
			})
			_, copied := f.questions(f.newRun(), project.Request{})
			_, inPlace := f.questions(f.newRun().onNode(compose.PathsInPlace), project.Request{})
			if got := [2]string{copied, inPlace}; got != want {
				t.Errorf("beside a path of the kind %s, the plans ask about %q, want %q", theirs, got, want)
			}
		})
	}
}

func TestChoosingCopiesSaysWhatStaysInPlace(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.deployInPlace()
		r := f.newRun().onNode(compose.PathsCopied)
		if f.must(r.up()); !strings.Contains(r.warnings(), "./state stays in place") {
			t.Errorf("warnings:\n%s", r.warnings())
		}
	})
}

func TestLinkToSystemPathDoesNotStayInPlace(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.write("compose.yaml", `services: {db: {image: app, volumes: ["./e:/e"]}}`)
		f.must(os.Symlink("/etc", filepath.Join(f.dir, "e")))
		wantErrorText(t, f.newRun().onNode(compose.PathsInPlace).up(), "leads to the system path")
	})
}

func TestFailedVolumeReadIsNotTakenForMove(t *testing.T) {
	for name, change := range map[string]func(*testRun) error{
		"up":   convertState,
		"down": func(r *testRun) error { return r.down(DownRequest{Volumes: true}) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				f.deployStateInPlace()
				r := f.newRun()
				r.connection.volumeErr = cluster.Errorf(cluster.CodeUnavailable, "No cluster leader")
				r.forbidWrites()
				wantErrorText(t, change(r), "No cluster leader")
			})
		})
	}
}
