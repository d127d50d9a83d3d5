package deploy

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/project"
	"github.com/cluster/cluster/server/api"
)

// deployers has the ways to deploy the fixture's files.
var deployers = map[string]func(*fixture){
	"up":   func(f *fixture) { f.must(f.newRun().up()) },
	"sync": func(f *fixture) { f.mustSync(unattended) },
	"detached": func(f *fixture) {
		f.upDetached(project.Request{})
		f.advanceClock(time.Minute)
	},
}

func TestEachKeptRevisionKeepsItsValues(t *testing.T) {
	for name, deploy := range deployers {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, f *fixture) {
				var revisions []map[string]api.ProjectJobVersion
				for i := range project.KeptRevisions + 2 {
					f.write("compose.yaml", "services:\n  web: {image: app, environment: {TOKEN: $WEB, SAME: $SAME}}\n", ".env", fmt.Sprintf("WEB=hunter%c\nSAME=1", 'a'+i))
					deploy(f)
					revisions = append(revisions, f.versions())
				}
				f.expect("!hunter[ab]")
				f.expectUpToDate(project.Request{})
				if plan, err := f.newRun().plan(project.Request{}); name == "up" && (err != nil || plan.Writes()) {
					t.Errorf("plan = %s, %v; want no write for the kept values", toJSON(t, plan), err)
				}

				plan := f.rollBack(RollbackRequest{Jobs: revisions[2]})
				wantList(t, "Values", plan.Values["shop-web"], "TOKEN")
				f.expect(`current=true secrets=\["1" "hunterc"\]`)
				f.must(f.newRun().down(DownRequest{}))
				f.expect("!hunter")
			})
		})
	}
}

func TestValuesGoWithTheirJobVersion(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		for _, value := range []string{"hunter1", "hunter2"} {
			f.write("compose.yaml", webOnly, ".env", "WEB="+value)
			f.must(f.newRun().up())
		}
		f.jobs["shop-web"].versions = f.jobs["shop-web"].versions[:1]
		f.must(f.newRun().up())
		f.expect("!hunter1")
	})
}

func TestEarlierValuesMakeRoomForNewOnes(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		for _, letter := range []string{"x", "y", "z"} {
			f.write("compose.yaml", webOnly, ".env", "WEB="+strings.Repeat(letter, cluster.MaxVariableSize*2/5))
			r := f.newRun()
			r.connection.onWrite = func(point string) {
				if size := len(toJSON(t, f.variables[project.VariablePath("shop-web")].Items)); size > cluster.MaxVariableSize {
					t.Errorf("%s: the variable has %d bytes", point, size)
				}
			}
			f.must(r.up())
		}
		f.expect("!xxx", "yyy")
	})
}

func TestEachKeptRevisionKeepsItsImages(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		var revisions []map[string]api.ProjectJobVersion
		for i := range project.KeptRevisions + 1 {
			f.write("compose.yaml", "services:\n  web: {build: web}\n", "web/source", string(rune('a'+i)))
			f.must(f.newRun().upWith(project.Request{Rebuild: true}))
			revisions = append(revisions, f.versions())
		}
		f.expect("!image .*build-a")
		f.rollBack(RollbackRequest{Jobs: revisions[1]})
		f.expect("current=true", "image .*build-b")
	})
}

func TestRemovedServicesLeaveBoundedImagesAndEntries(t *testing.T) {
	const services, inactive = KeptImageTags + 3, "  tool: {build: tool, profiles: [tools]}\n"
	simulate(t, func(t *testing.T, f *fixture) {
		f.imageVolumes = []string{"/data"}
		f.write("compose.yaml", "services:\n  tool: {build: tool}\n", "tool/source", "1")
		r := f.newRun()
		f.must(r.Build(r.ctx, r.connection, "tool"))
		for i := range services {
			name := fmt.Sprint("preview", i)
			f.registry["app:"+name] = newDigest
			f.write("compose.yaml", fmt.Sprintf("services:\n  %s: {build: %[1]s}\n  %[1]s-db: {image: 'app:%[1]s'}\n", name)+inactive, name+"/source", "1")
			f.must(f.newRun().upWith(project.Request{RemoveOrphans: true}))
			if i == 0 {
				f.anonymous = []api.AnonymousVolume{{AnonymousVolume: cluster.AnonymousVolume{JobID: "shop-preview0-db"}}}
			}
		}
		f.expect("!preview1", "!image .*preview0", "image .*preview2", "image .*preview7", `"shop-tool":\{"Reference"`, "image .*shop-tool",
			`"shop-preview0-db":\d`, `!"app:preview6"`)
	})
}
