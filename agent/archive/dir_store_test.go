package archive

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestOnlyAbandonedPartialFilesAreRemoved(t *testing.T) {
	dir, old := t.TempDir(), time.Now().Add(-2*partialFileTTL)
	kept := map[string]bool{".a" + partialSuffix: false, "backup.tar.zst": true, ".hidden": true, "a" + partialSuffix: true}
	for name := range kept {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, old, old)); err != nil {
			t.Fatal(err)
		}
	}
	dirStore(dir).removeStalePartials()
	for name, want := range kept {
		if _, err := os.Stat(filepath.Join(dir, name)); (err == nil) != want {
			t.Errorf("%s: %v, want kept = %v", name, err, want)
		}
	}
}
