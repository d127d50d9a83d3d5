package testrestore

import (
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestScheduleBacksOffUpToItsInterval(t *testing.T) {
	const day, never = 24 * time.Hour, time.Duration(-1)
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	passed := func(ago time.Duration) cluster.BackupTests {
		return cluster.BackupTests{Passed: &cluster.BackupTestResult{At: now.Add(-ago).UnixNano()}}
	}
	tried := func(times int) cluster.BackupTests {
		return cluster.BackupTests{Attempts: times, AttemptTime: now.UnixNano()}
	}
	for name, c := range map[string]struct {
		every  time.Duration
		newest string
		tests  cluster.BackupTests
		want   time.Duration
	}{
		"no schedule":       {0, "a.tar.zst", cluster.BackupTests{}, never},
		"no backup":         {day, "", cluster.BackupTests{}, never},
		"encrypted":         {day, "a.tar.zst.age", cluster.BackupTests{}, never},
		"first":             {day, "a.restic", cluster.BackupTests{}, 0},
		"passed":            {day, "a.restic", passed(4 * time.Hour), 20 * time.Hour},
		"passed next year":  {day, "a.restic", passed(-365 * day), 0},
		"one attempt":       {day, "a.restic", tried(1), time.Hour},
		"three attempts":    {day, "a.restic", tried(3), 4 * time.Hour},
		"a hundred of them": {day, "a.restic", tried(100), day},
	} {
		h := cluster.BackupHistory{Tests: c.tests}
		if c.newest != "" {
			h.Newest = &cluster.VolumeBackup{Place: c.newest}
		}
		due := Due(cluster.BackupPolicy{TestEvery: c.every}, h, now)
		if due.IsZero() != (c.want == never) || !due.IsZero() && due.Sub(now) != c.want {
			t.Errorf("%s: due at %v, want in %v", name, due, c.want)
		}
	}
}

func TestOlderBackupDoesNotClearAFailure(t *testing.T) {
	tests := Record(cluster.BackupTests{Attempts: 1}, cluster.BackupTestResult{At: 30, BackupAt: 20, Error: "damaged"}, false)
	if tests = Record(tests, cluster.BackupTestResult{At: 31, BackupAt: 10}, false); tests.Failed == nil || tests.Passed == nil || tests.Attempts != 1 {
		t.Errorf("after an older backup has passed: %+v", tests)
	}
	if tests = Record(tests, cluster.BackupTestResult{At: 32, BackupAt: 20}, false); tests.Failed != nil || tests.Attempts != 0 {
		t.Errorf("after the same backup has passed: %+v", tests)
	}
}
