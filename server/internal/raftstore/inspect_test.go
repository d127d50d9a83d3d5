package raftstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func TestDamagedSnapshotLosesOnlyCompactedEntries(t *testing.T) {
	empty := func(name string) func(string) error {
		return func(dir string) error { return os.Truncate(filepath.Join(dir, name), 0) }
	}
	for name, c := range map[string]struct {
		first, last uint64 // of the log; the snapshot has index 5
		damage      func(dir string) error
		lost        bool
	}{
		"intact":                {6, 8, func(string) error { return nil }, false},
		"complete log":          {1, 8, empty("state.bin"), false},
		"emptied state":         {4, 8, empty("state.bin"), true},
		"emptied metadata":      {4, 8, empty("meta.json"), true},
		"deleted":               {4, 8, os.RemoveAll, true},
		"snapshot ahead of log": {1, 3, empty("state.bin"), true},
	} {
		dir := t.TempDir()
		log := openTestLog(t, dir)
		must(t, errors.Join(log.StoreLogs(entries(1, c.first, c.last)), log.Close()))
		snapshots, err := OpenSnapshots(dir, hclog.NewNullLogger())
		must(t, err)
		sink, err := snapshots.Create(1, 5, 1, raft.Configuration{}, 1, nil)
		must(t, err)
		_, err = sink.Write([]byte("state"))
		must(t, errors.Join(err, sink.Close(), c.damage(filepath.Join(dir, SnapshotDir, sink.ID()))))
		found, err := Inspect(log.path)
		must(t, err)
		if (found.Lost != nil) != c.lost {
			t.Errorf("%s: lost = %v, want lost: %v", name, found.Lost, c.lost)
		}
	}
}

func TestUnreadableHeaderIsNotDamage(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "raft.db"))
	must(t, errors.Join(err, file.Close()))
	if err := (&boltFile{ReaderAt: file}).readMeta(); !errors.Is(err, os.ErrClosed) {
		t.Errorf("error = %v, want the read error %v", err, os.ErrClosed)
	}
}
