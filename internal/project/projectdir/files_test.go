package projectdir

import (
	"os"
	"testing"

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
