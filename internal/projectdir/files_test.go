package projectdir

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cluster/cluster/internal/filetree"
	"github.com/cluster/cluster/internal/project"
)

func TestStampAndHashFollowLocalChanges(t *testing.T) {
	f := &Files{Dir: t.TempDir()}
	identify := func(content string) (stamp, hash string) {
		if err := os.WriteFile(f.Path("file"), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
		stamp, err := f.Stamp(".")
		if err == nil {
			hash, err = (&Files{Dir: f.Dir}).Hash([]project.ShippedFile{{Path: "file", Name: "x"}})
		}
		if err != nil {
			t.Fatal(err)
		}
		return stamp, hash
	}
	stamp1, hash1 := identify("one")
	stamp2, hash2 := identify("other")
	if _, hash3 := identify("one"); stamp1 == stamp2 || hash1 == hash2 || hash1 != hash3 {
		t.Errorf("stamps %s %s, hashes %s %s %s", stamp1, stamp2, hash1, hash2, hash3)
	}
}

func TestOnlyChangedFilesAreReported(t *testing.T) {
	source := filetree.Source{Path: t.TempDir(), Name: "."}
	write := func(names ...string) {
		for _, name := range names {
			name, content, _ := strings.Cut(name, "=")
			file := filepath.Join(source.Path, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o644)); err != nil {
				t.Fatal(err)
			}
		}
	}
	write("app.py=1", "db/rows=old", "same")
	manifest, err := Manifest(source)
	write("app.py=2", "db/new", "fresh/a", "fresh/b", "same")
	changed, err2 := Changed(source, manifest)
	var names []string
	for _, f := range changed {
		names = append(names, f.Name)
	}
	if got := strings.Join(names, " "); err != nil || err2 != nil || got != "app.py db/new fresh" {
		t.Errorf("got %s, %v, %v", got, err, err2)
	}
}
