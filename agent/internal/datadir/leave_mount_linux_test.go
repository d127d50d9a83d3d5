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

// The interruption comes while the archive of the first departure is being removed.
func TestInterruptedSecondLeaveResumes(t *testing.T) {
	dir := Dir(t.TempDir())
	for _, dirPath := range []string{dir.Server(), filepath.Join(dir.archiveDir(), "server", "raft")} {
		if err := os.MkdirAll(dirPath, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	err := errors.Join(os.WriteFile(dir.LeftFile(), []byte("{}"), 0o600), os.WriteFile(filepath.Join(dir.Server(), "new"), nil, 0o600), dir.BeginLeaving(cluster.ID{8}, time.Now()))
	if err != nil {
		t.Fatal(err)
	}
	err = agenttest.WithTmpfs(t, filepath.Join(dir.archiveDir(), "server", "raft"), "1m", func() error {
		if dir.FinishLeaving() == nil {
			t.Error("FinishLeaving succeeded despite the mount point")
		}
		return nil
	})
	if err := errors.Join(err, dir.FinishLeaving()); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(dir.archiveDir(), "server", "new")); err != nil {
		t.Error(err)
	}
}

// The node leaves twice. The mount point stays, and its archive has only the latest state.
func TestLeaveArchivesMountPointInPlace(t *testing.T) {
	dir := Dir(t.TempDir())
	if err := os.Mkdir(dir.Allocs(), 0o700); err != nil {
		t.Fatal(err)
	}
	err := agenttest.WithTmpfs(t, dir.Allocs(), "1m", func() error {
		for _, content := range []string{"one", "two"} {
			err := errors.Join(os.WriteFile(filepath.Join(dir.Allocs(), content), nil, 0o600), dir.BeginLeaving(cluster.ID{8}, time.Now()), dir.FinishLeaving())
			if err != nil {
				return err
			}
			remaining, err := filepath.Glob(filepath.Join(dir.Allocs(), "*"))
			entries, globErr := filepath.Glob(filepath.Join(inPlaceArchive(dir.Allocs()), "*"))
			if err := errors.Join(err, globErr); err != nil {
				return err
			}
			if !slices.Equal(remaining, []string{inPlaceArchive(dir.Allocs())}) || !slices.Equal(entries, []string{filepath.Join(inPlaceArchive(dir.Allocs()), content)}) {
				t.Errorf("after leave %s: directory has %q, archive has %q; want only the archive, with the latest content", content, remaining, entries)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
