package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

// The node leaves with an interruption, rejoins and leaves again.
func TestLeaveArchivesNodeState(t *testing.T) {
	dir := Dir(t.TempDir())
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	populate := func(content string) cluster.ID {
		for _, dirPath := range []string{dir.Identity(), dir.Server(), dir.Client()} {
			must(os.MkdirAll(dirPath, 0o700))
			must(os.WriteFile(filepath.Join(dirPath, "file"), []byte(content), 0o600))
		}
		id, err := dir.NodeID()
		must(err)
		if previous := dir.Origin(); previous != (Origin{}) {
			t.Errorf("origin of a new node = %+v, want none", previous)
		}
		must(dir.SaveOrigin(Origin{Place: content}))
		if _, err := os.Stat(dir.AuditMark()); err == nil {
			t.Error("a new node inherited the audit log mark")
		}
		must(os.WriteFile(dir.AuditMark(), []byte("7\n"), 0o600))
		return id
	}
	first := populate("one")
	must(dir.FinishLeaving()) // no effect without BeginLeaving
	must(dir.leftError())
	must(dir.BeginLeaving(cluster.ID{7}, time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)))
	must(os.MkdirAll(dir.archiveDir(), 0o700)) // interrupted here
	must(os.Rename(dir.Server(), filepath.Join(dir.archiveDir(), "server")))
	must(dir.FinishLeaving())
	must(dir.FinishLeaving())
	if err := dir.leftError(); err == nil || !strings.Contains(err.Error(), "left its cluster") || !strings.Contains(err.Error(), "2026-03-01 12:00:00") {
		t.Errorf("error = %v, want \"left its cluster\" and the time", err)
	}
	if _, err := os.Stat(dir.Identity()); err == nil {
		t.Error("the identity key was not removed")
	}
	second := populate("two")
	if first == second {
		t.Error("the rejoined node has the old ID")
	}
	must(dir.BeginLeaving(cluster.ID{8}, time.Now()))
	must(dir.FinishLeaving())
	for _, dirPath := range []string{"server", "client"} {
		text, err := os.ReadFile(filepath.Join(dir.archiveDir(), dirPath, "file"))
		if err != nil || string(text) != "two" {
			t.Errorf("archive of %s = %q, %v; want \"two\"", dirPath, text, err)
		}
	}
	must(os.Remove(dir.LeftFile())) // an earlier version was interrupted while removing the archive
	populate("three")
	must(dir.BeginLeaving(cluster.ID{9}, time.Now()))
	must(dir.FinishLeaving())
	if text, err := os.ReadFile(filepath.Join(dir.archiveDir(), "server", "file")); err != nil || string(text) != "three" {
		t.Errorf("overwritten archive = %q, %v; want \"three\"", text, err)
	}
}

func TestKeyIsDeletedOnlyIfNodeIsKnownToHaveLeft(t *testing.T) {
	for _, unreadable := range []bool{false, true} {
		dir := Dir(t.TempDir())
		err := os.Mkdir(dir.Identity(), 0o700)
		if unreadable {
			err = errors.Join(err, os.Symlink("leaving", dir.leavingFile())) // stat fails with ELOOP
		}
		if err != nil {
			t.Fatal(err)
		}
		err = dir.FinishLeaving()
		if _, gone := os.Stat(dir.Identity()); gone != nil || (err != nil) != unreadable {
			t.Errorf("unreadable marker %v: error %v, stat of the identity = %v", unreadable, err, gone)
		}
	}
}

func TestResumedLeaveKeepsWhatItHasArchived(t *testing.T) {
	dir := Dir(t.TempDir())
	moved := filepath.Join(dir.archiveDir(), filepath.Base(dir.Server()))
	err := errors.Join(dir.BeginLeaving(cluster.ID{7}, time.Now()), os.MkdirAll(moved, 0o700), dir.FinishLeaving())
	if _, gone := os.Stat(moved); err != nil || gone != nil {
		t.Errorf("error %v, stat of the archived Raft data = %v", err, gone)
	}
}
