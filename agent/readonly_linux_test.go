package agent

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/fstree"
	"github.com/cluster/cluster/cluster"
)

// Root ignores file modes, so the tests in this file detect a fault only as an ordinary user.

// writeReadOnlyTaskDir leaves a read-only directory with a file among the allocation directories.
func writeReadOnlyTaskDir(t *testing.T, dir dataDir) {
	t.Helper()
	t.Cleanup(func() { fstree.RemoveAll(string(dir)) })
	cache := filepath.Join(dir.allocs(), "id/web/local/cache")
	if err := errors.Join(os.MkdirAll(cache, 0o755), os.WriteFile(cache+"/go.mod", nil, 0o444), os.Chmod(cache, 0o555)); err != nil {
		t.Fatal(err)
	}
}

func TestDevDataDirIsRemovedWithReadOnlyDirectories(t *testing.T) {
	t.Setenv(envDevDir, t.TempDir())
	dir, remove, err := agentDir(config.Agent{})
	if err != nil {
		t.Fatal(err)
	}
	writeReadOnlyTaskDir(t, dir)
	remove()
	if _, err := os.Lstat(string(dir)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the data directory was not removed: %v", err)
	}
}

func TestLeavingAgainRemovesReadOnlyDirectories(t *testing.T) {
	dir := dataDir(t.TempDir())
	leave := func() {
		t.Helper()
		writeReadOnlyTaskDir(t, dir)
		if err := errors.Join(dir.beginLeaving(cluster.ID{1}, time.Now()), dir.finishLeaving()); err != nil {
			t.Fatal(err)
		}
	}
	leave()
	leave()
	// Without the record, the earlier data is removed only when the new data replaces it.
	if err := os.Remove(dir.leftRecord()); err != nil {
		t.Fatal(err)
	}
	leave()
}
