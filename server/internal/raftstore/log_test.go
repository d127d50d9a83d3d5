package raftstore

import (
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// An unwritable log signals once when writes start failing and once when they recover, and keeps
// the term in memory. Votes and entries reach the disk only after their term.
func TestUnwritableLogKeepsTermInMemory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	log, err := OpenLog(path, LockTimeout)
	if err != nil {
		t.Fatal(err)
	}
	turns := func() int {
		defer func() { log.healthChanged = make(chan struct{}, 1) }()
		return len(log.healthChanged)
	}
	want := func(what string, err error, fails bool, turned int) {
		t.Helper()
		if (err != nil) != fails || turns() != turned {
			t.Errorf("%s: %v, failing: %v; want failure = %v", what, err, log.WriteError(), fails)
		}
	}
	want("a write that succeeds", log.StoreLog(&raft.Log{Index: 1}), false, 0)
	if err := log.file.Close(); err != nil {
		t.Fatal(err)
	}
	want("a new term", log.SetUint64([]byte(currentTermKey), 7), false, 1)
	if term, err := log.GetUint64([]byte(currentTermKey)); err != nil || term != 7 {
		t.Errorf("the term is %d, %v; want 7", term, err)
	}
	want("a vote", log.Set([]byte("LastVoteCand"), []byte("somebody")), true, 0)
	want("the term of a vote", log.SetUint64([]byte("LastVoteTerm"), 7), true, 0)
	want("an entry", log.StoreLog(&raft.Log{Index: 2}), true, 0)
	if err := log.openLocked(LockTimeout); err != nil {
		t.Fatal(err)
	}
	want("one that succeeds again", log.StoreLog(&raft.Log{Index: 2}), false, 1)
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	if log, err = OpenLog(path, LockTimeout); err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	if term, err := log.GetUint64([]byte(currentTermKey)); err != nil || term != 7 {
		t.Errorf("on disk the term is %d, %v; want 7", term, err)
	}
}
