package server

import (
	"context"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/cluster/cluster/server/state"
)

// An unwritable log signals once when writes start failing and once when they recover, and keeps
// the term in memory. Votes and entries reach the disk only after their term.
func TestUnwritableLogKeepsTermInMemory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	log, err := openLog(path, logLockTimeout)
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
			t.Errorf("%s: %v, failing: %v", what, err, log.writeError())
		}
	}
	want("a write that succeeds", log.StoreLog(&raft.Log{Index: 1}), false, 0)
	if err := log.file.Close(); err != nil {
		t.Fatal(err)
	}
	want("a new term", log.SetUint64([]byte(currentTermKey), 7), false, 1)
	if term, err := log.GetUint64([]byte(currentTermKey)); err != nil || term != 7 {
		t.Errorf("the term is %d, %v", term, err)
	}
	want("a vote", log.Set([]byte("LastVoteCand"), []byte("somebody")), true, 0)
	want("the term of a vote", log.SetUint64([]byte("LastVoteTerm"), 7), true, 0)
	want("an entry", log.StoreLog(&raft.Log{Index: 2}), true, 0)
	if err := log.openLocked(logLockTimeout); err != nil {
		t.Fatal(err)
	}
	want("one that succeeds again", log.StoreLog(&raft.Log{Index: 2}), false, 1)
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	if log, err = openLog(path, logLockTimeout); err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	if term, err := log.GetUint64([]byte(currentTermKey)); err != nil || term != 7 {
		t.Errorf("on disk the term is %d, %v", term, err)
	}
}

// A server starts on a read-only disk with its state, and becomes the leader as soon as the disk is
// writable again.
func TestServerStartsOnReadOnlyDisk(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("needs root")
	}
	dir := t.TempDir()
	if err := syscall.Mount("cluster", dir, "tmpfs", 0, "size=16m"); err != nil {
		t.Skipf("this user may not mount a file system here: %v", err)
	}
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
	l := startServer(t, dir)
	l.register(newJob("web", 1, 1))
	l.must(l.raftNode.raft.Snapshot().Error())
	l.must(l.stop())
	remount := func(flags uintptr) { l.must(syscall.Mount("", dir, "", syscall.MS_REMOUNT|flags, "")) }
	remount(syscall.MS_RDONLY)
	l = openServer(t, dir)
	l.runInBackground()
	l.eventually("the state, with the reason why nobody leads", func(sn *state.Snapshot) bool {
		now := l.Leadership()
		return now.ID.IsZero() && strings.Contains(now.Leaderless().Error(), "make it writable") && sn.Job("default", "web") != nil
	})
	if _, err := l.Apply(context.Background(), &state.SetMeta{At: 1, Key: "k"}); err == nil {
		t.Error("a write is accepted")
	}
	remount(0)
	l.eventually("a leader", func(*state.Snapshot) bool { return l.Leadership().Self })
	l.register(newJob("db", 1, 1))
	l.must(l.raftNode.raft.Snapshot().Error())
	l.must(l.stop())
}

// The other servers get two full election timeouts, each randomized up to double, before it stands.
func TestUnwritableServerDelaysElection(t *testing.T) {
	for _, c := range []struct {
		electable, degraded bool
		want                string
	}{{true, false, "700ms"}, {true, true, "2.8s"}, {false, false, "24h0m0s"}, {false, true, "24h0m0s"}} {
		if got := electionTimeout(c.electable, c.degraded).String(); got != c.want {
			t.Errorf("electable %v, degraded %v: %v, want %v", c.electable, c.degraded, got, c.want)
		}
	}
	if raftDegradedTimeout < 4*raftTimeout {
		t.Error("one that cannot write may stand before the others have tried twice")
	}
}
