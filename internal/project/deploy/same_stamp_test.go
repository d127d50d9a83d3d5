package deploy

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/project"
)

// capitalize changes a file, but not its size or time, as a write through mmap can.
func (f *fixture) capitalize(name string) {
	file := filepath.Join(f.dir, name)
	info, err := os.Stat(file)
	f.must(err)
	text, err := os.ReadFile(file)
	f.must(err)
	f.must(os.WriteFile(file, bytes.ToUpper(text), 0))
	f.must(os.Chtimes(file, time.Time{}, info.ModTime()))
}

func (f *fixture) capitalizeDuringUpload(name string) *testRun {
	r := f.newRun()
	r.connection.onWrite = func(point string) {
		if strings.Contains(point, "upload") {
			f.capitalize(name)
		}
	}
	return r
}

func TestPathThatChangesWithTheSameStampIsReportedAndReseeded(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.writeShop()
		f.write("state/map", "page")
		for _, want := range []string{"has changed while it was copied", "has changed since it was copied"} {
			r := f.capitalizeDuringUpload("state/map")
			if f.must(r.upWith(project.Request{})); !strings.Contains(r.warnings(), want) {
				t.Errorf("warnings:\n%s\nwant %q", r.warnings(), want)
			}
		}
		if plan, _ := f.questions(f.newRun(), project.Request{Reseed: true}); !slices.ContainsFunc(plan.Volumes, func(v project.VolumeStep) bool {
			return v.Seed != nil && slices.Equal(v.Seed.Files, []string{"map"})
		}) {
			t.Errorf("volumes = %+v, want a reseed of map", plan.Volumes)
		}
	})
}

func TestDockerVolumeThatChangesWithTheSameStampIsNoticed(t *testing.T) {
	simulate(t, func(t *testing.T, f *fixture) {
		f.runInDocker()
		wantErrorText(t, takeOver(f.capitalizeDuringUpload("docker/shop_data/rows")), "it has changed meanwhile")
		f.must(takeOver(f.newRun()))
		f.expect("rows:ORDERS")
		f.capitalize("docker/3f9a/rows")
		wantErrorText(t, takeOver(f.newRun()), "the cluster has it already")
	})
}
