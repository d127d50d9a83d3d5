package server

import (
	"context"
	"strings"
	"syscall"
	"testing"

	"github.com/cluster/cluster/server/state"
)

// A server starts on a read-only disk with its state, and becomes the leader as soon as the disk is
// writable again.
func TestServerStartsOnReadOnlyDisk(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("needs root")
	}
	dir := t.TempDir()
	if err := syscall.Mount("cluster", dir, "tmpfs", 0, "size=16m"); err != nil {
		t.Skipf("cannot mount a tmpfs: %v", err)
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
	l.eventually("the state, with the reason why there is no leader", func(sn *state.Snapshot) bool {
		now := l.Leadership()
		return now.ID.IsZero() && strings.Contains(now.Leaderless().Error(), "make it writable") && sn.Job("default", "web") != nil
	})
	if _, err := l.Apply(context.Background(), &state.SetMeta{At: 1, Key: "k"}); err == nil {
		t.Error("a write succeeded on a read-only disk")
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
		t.Error("raftDegradedTimeout is below 4*raftTimeout, too short for two elections among healthy servers")
	}
}
