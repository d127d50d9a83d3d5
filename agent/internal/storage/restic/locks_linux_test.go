package restic

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"
)

func TestLockIsStaleIfItsProcessHasEnded(t *testing.T) {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for l, want := range map[lock]bool{
		{now, "here", 1}: false, {now, "here", 2}: true, {now, "there", 2}: false,
		{now.Add(-29 * time.Minute), "there", 1}: false, {now.Add(-31 * time.Minute), "there", 1}: true,
		{now.AddDate(1, 0, 0), "there", 1}: true,
	} {
		if got := l.isStale("here", now, func(pid int) bool { return pid == 1 }); got != want {
			t.Errorf("%v is stale = %v, want %v", l, got, want)
		}
	}
}

func TestOnlyTheLockOfAKilledRunIsRemoved(t *testing.T) {
	t.Parallel()
	v := newPlainVolume(t)
	v.write("a", 100)
	first := v.backUp()
	v.backUp()
	other := exec.CommandContext(t.Context(), "restic", "backup", "--no-cache", "--stdin")
	other.Env = append(os.Environ(), "RESTIC_PASSWORD=test", "RESTIC_REPOSITORY="+v.Location())
	_, err := other.StdinPipe() // it waits for input
	check(t, err, other.Start())
	for locks := []string(nil); len(locks) == 0; <-time.After(10 * time.Millisecond) {
		locks, _ = filepath.Glob(v.Location() + "/locks/" + "????????????????????????????????????????????????????????????????")
	}
	wantError(t, v.Expire(t.Context(), v.list(), []time.Time{first.Time}), "is locked by process")
	check(t, other.Process.Kill())
	other.Wait()
	check(t, v.Expire(t.Context(), v.list(), []time.Time{first.Time}))
	if left := v.list().Snapshots; len(left) != 1 {
		t.Errorf("the snapshots are %v, want only the second", left)
	}
}
