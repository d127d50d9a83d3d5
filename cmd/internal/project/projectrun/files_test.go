package projectrun

import (
	"slices"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

func TestLFSPointersInUsedFilesGetWarnings(t *testing.T) {
	const pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 5\n"
	root := writeSource(t, "app/compose.yaml", web+"    volumes: ['../assets:/a:ro', './link:/b:ro']\n    build: ../image\n",
		"app/own.bin", pointer, "app/link", "->../linked.bin", "linked.bin", pointer, "assets/deep/model.bin", pointer,
		"image/Dockerfile", "FROM app", "image/font.ttf", pointer, "other/unused.bin", pointer)
	r := newTestRun(t, root, api.ProjectRunSpec{Settings: api.ProjectSettings{Git: &api.GitSource{Path: "app"}}})
	if _, err := r.open(t.Context()); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, p := range r.reporter.snapshot().Detail.Problems {
		if strings.Contains(p.Text, "Git LFS") {
			got = append(got, p.File)
		}
	}
	if want := []string{"app/own.bin", "assets/deep/model.bin", "image/font.ttf", "linked.bin"}; !slices.Equal(got, want) {
		t.Errorf("warnings for %q, want %q", got, want)
	}
}
