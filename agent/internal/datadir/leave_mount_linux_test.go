package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/internal/agenttest"
	"github.com/cluster/cluster/cluster"
)

// TestASecondDepartureIsInterrupted while what is kept of the first is removed.
func TestASecondDepartureIsInterrupted(t *testing.T) {
	dir := Dir(t.TempDir())
	for _, folder := range []string{dir.Server(), filepath.Join(dir.left(), "server", "raft")} {
		if err := os.MkdirAll(folder, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	err := errors.Join(os.WriteFile(dir.leftRecord(), []byte("{}"), 0o600), os.WriteFile(filepath.Join(dir.Server(), "new"), nil, 0o600), dir.BeginLeaving(cluster.ID{8}, time.Now()))
	if err != nil {
		t.Fatal(err)
	}
	err = agenttest.WithTmpfs(t, filepath.Join(dir.left(), "server", "raft"), "1m", func() error {
		if dir.FinishLeaving() == nil {
			t.Error("nothing stops it")
		}
		return nil
	})
	if err := errors.Join(err, dir.FinishLeaving()); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(dir.left(), "server", "new")); err != nil {
		t.Error(err)
	}
}

// TestANodeLeavesWithADiskOfItsOwn, twice: the folder stays where it is, and what it has of the last departure is in one folder there.
func TestANodeLeavesWithADiskOfItsOwn(t *testing.T) {
	dir := Dir(t.TempDir())
	if err := os.Mkdir(dir.Allocs(), 0o700); err != nil {
		t.Fatal(err)
	}
	err := agenttest.WithTmpfs(t, dir.Allocs(), "1m", func() error {
		for _, word := range []string{"one", "two"} {
			err := errors.Join(os.WriteFile(filepath.Join(dir.Allocs(), word), nil, 0o600), dir.BeginLeaving(cluster.ID{8}, time.Now()), dir.FinishLeaving())
			if err != nil {
				return err
			}
			there, err := filepath.Glob(filepath.Join(dir.Allocs(), "*"))
			kept, wrong := filepath.Glob(filepath.Join(aside(dir.Allocs()), "*"))
			if err := errors.Join(err, wrong); err != nil {
				return err
			}
			if !slices.Equal(there, []string{aside(dir.Allocs())}) || !slices.Equal(kept, []string{filepath.Join(aside(dir.Allocs()), word)}) {
				t.Errorf("after departure %s there are %q and %q", word, there, kept)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
