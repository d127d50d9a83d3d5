package datadir

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/cluster"
)

// Root ignores file modes, so this test detects a fault only as an ordinary user.

func TestLeavingAgainRemovesReadOnlyDirectories(t *testing.T) {
	dir := Dir(t.TempDir())
	leave := func() {
		t.Helper()
		agenttest.WriteReadOnlyTaskDir(t, string(dir), dir.Allocs())
		if err := errors.Join(dir.BeginLeaving(cluster.ID{1}, time.Now()), dir.FinishLeaving()); err != nil {
			t.Fatal(err)
		}
	}
	leave()
	leave()
	// Without the record, the earlier data is removed only when the new data replaces it.
	if err := os.Remove(dir.LeftFile()); err != nil {
		t.Fatal(err)
	}
	leave()
}
