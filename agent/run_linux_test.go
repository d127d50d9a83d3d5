package agent

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/agenttest"
)

// Root ignores file modes, so the tests in this file detect a fault only as an ordinary user.

func TestDevDataDirIsRemovedWithReadOnlyDirectories(t *testing.T) {
	t.Setenv(envDevDir, t.TempDir())
	dir, remove, err := openDataDir(config.Agent{})
	if err != nil {
		t.Fatal(err)
	}
	agenttest.WriteReadOnlyTaskDir(t, string(dir), dir.Allocs())
	remove()
	if _, err := os.Lstat(string(dir)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the data directory was not removed: %v", err)
	}
}
