package projectrun

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/project"
)

func TestSourceFileThatStaysInPlaceIsReported(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"app.conf", "copied.conf", "unused.conf"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	plan := &project.Plan{Volumes: []project.VolumeStep{{Name: "dir"}, {Name: "copy"}}, Record: project.Record{Paths: map[string]project.Path{
		"app.conf":    {Storage: project.InPlace, Volume: "dir"},
		"data":        {Storage: project.InPlace, Volume: "dir"},
		"unused.conf": {Storage: project.InPlace, Volume: "old"},
		"copied.conf": {Storage: project.InVolume, Volume: "copy"},
	}}}
	if got := ignoredPaths(plan, dir); len(got) != 1 || !strings.HasPrefix(got[0], "./app.conf stays in place") {
		t.Errorf("got %q, want only ./app.conf", got)
	}
}
