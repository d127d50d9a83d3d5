package archive

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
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
	dirStore(dir).removeStalePartials(time.Now())
	for name, want := range kept {
		if _, err := os.Stat(filepath.Join(dir, name)); (err == nil) != want {
			t.Errorf("%s: %v, want kept = %v", name, err, want)
		}
	}
}

func TestOtherWritersKeepTheirFilesIfTheDirectorysClockIsBehind(t *testing.T) {
	dir, filesNow := dirStore(t.TempDir()), time.Now()
	synctest.Test(t, func(t *testing.T) {
		<-time.After(time.Until(filesNow) + 2*partialFileTTL)
		for _, name := range []string{"first", "second"} {
			file, err := dir.create(t.Context(), name)
			if err != nil {
				t.Fatal(err)
			}
			defer file.(*dirFile).File.Close()
		}
		if files, _ := os.ReadDir(string(dir)); len(files) != 2 {
			t.Errorf("the directory has %v, want both partial files", files)
		}
	})
}
