package raftstore

import (
	"errors"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openTestLog(t *testing.T, dir string) *LogStore {
	t.Helper()
	log, err := OpenLog(filepath.Join(dir, "raft.db"), LockTimeout)
	must(t, err)
	t.Cleanup(func() { log.Close() })
	return log
}

func entries(term, from, to uint64) (logs []*raft.Log) {
	for index := from; index <= to; index++ {
		logs = append(logs, &raft.Log{Index: index, Term: term})
	}
	return logs
}

func TestAbandonedAppendLeavesNoEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, thaw, late := openTestLog(t, t.TempDir()), make(chan struct{}), entries(1, 2, 5)
		must(t, log.StoreLogs(entries(1, 1, 1)))
		hang := func(f *raftboltdb.BoltStore) error { <-thaw; return f.StoreLogs(late) }
		if err := log.finishAppend(late, log.retryWrite(hang, func(error) bool { return true })); !errors.Is(err, ErrStalled) {
			t.Errorf("hung append = %v, want %v", err, ErrStalled)
		}
		must(t, log.SetUint64([]byte(currentTermKey), 2))
		if err := log.Set([]byte("LastVoteCand"), []byte("b")); !errors.Is(err, ErrStalled) {
			t.Errorf("vote on a hung disk = %v, want %v", err, ErrStalled)
		}
		close(thaw)
		synctest.Wait()
		must(t, log.WriteError())
		if err := log.GetLog(2, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("reading an abandoned entry = %v, want %v", err, raft.ErrLogNotFound)
		}
		must(t, log.StoreLogs(entries(2, 2, 2)))
		if last, _ := log.file.LastIndex(); last != 2 {
			t.Errorf("last index on disk = %d, want 2", last)
		}
		if term, _ := log.file.GetUint64([]byte(currentTermKey)); term != 2 {
			t.Errorf("term on disk = %d, want 2", term)
		}
	})
}

func TestLeaderAppendFailsOnlyToHandOver(t *testing.T) {
	for name, c := range map[string]struct {
		takes       time.Duration
		first, want error // the result of the first attempt, and of the append
		handOver    bool
	}{
		"three slow fsyncs":    {takes: 15 * time.Second, handOver: true},
		"hung, no successor":   {takes: time.Minute},
		"failed":               {first: syscall.EIO, handOver: true, want: syscall.EIO},
		"failed, no successor": {first: syscall.EROFS},
		"full, no successor":   {first: syscall.ENOSPC, want: syscall.ENOSPC},
	} {
		synctest.Test(t, func(t *testing.T) {
			got := openTestLog(t, t.TempDir()).retryWrite(func(*raftboltdb.BoltStore) (err error) {
				time.Sleep(c.takes)
				err, c.first = c.first, nil
				return err
			}, func(error) bool { return c.handOver })
			if !errors.Is(got, c.want) {
				t.Errorf("%s: append = %v, want %v", name, got, c.want)
			}
		})
	}
}
