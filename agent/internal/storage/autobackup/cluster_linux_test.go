package autobackup

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/config"
)

func TestRetentionByCountAndAge(t *testing.T) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	var daily []time.Time
	for days := 9; days >= 0; days-- {
		daily = append(daily, now.AddDate(0, 0, -days))
	}
	const day = 24 * time.Hour
	for _, test := range []struct {
		keep int
		age  time.Duration
		left int
	}{{14, 0, 10}, {3, 0, 3}, {14, 4*day + time.Hour, 5}, {2, 4 * day, 2}, {14, time.Second, 1}} {
		if expired := expiredBackups(daily, now, config.Backup{Keep: test.keep, KeepFor: test.age}, timetable{interval: day}); len(daily)-len(expired) != test.left {
			t.Errorf("keep %d for %s: %d are left, want %d", test.keep, test.age, len(daily)-len(expired), test.left)
		}
	}
	if expired := expiredBackups(daily[:1], now.Add(99*day), config.Backup{Keep: 1, KeepFor: day}, timetable{interval: day}); len(expired) > 0 {
		t.Error("the newest backup expired")
	}
}

// After a jump of the clock or a long outage, the old backups expire one by one, as new ones are made.
func TestGapDoesNotExpireBackups(t *testing.T) {
	const day = 24 * time.Hour
	retention, now := config.Backup{Keep: 100, KeepFor: 7 * day}, time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	var backups []time.Time
	for i := range 30 {
		if now = now.Add(day); i == 10 {
			now = now.AddDate(10, 0, 0)
		}
		backups = append(backups, now)
		backups = backups[len(expiredBackups(backups, now, retention, timetable{interval: day})):]
		if i >= 7 && (len(backups) < 8 || len(backups) > 9) {
			t.Fatalf("backup %d leaves %d backups, want 8 or 9", i+1, len(backups))
		}
	}
	if oldest := now.Sub(backups[0]); oldest != retention.KeepFor {
		t.Errorf("the oldest backup is %v old, want %v", oldest, retention.KeepFor)
	}
}

func TestListBackupsIgnoresOtherFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"cluster-20260310-120000.snap", "cluster-20260309-120000.snap", "cluster-before.snap", "notes", ".cluster-20260310-120000.snap-1"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	times, err := listBackups(dir)
	if err != nil || len(times) != 2 || times[0].Day() != 9 {
		t.Errorf("got %v, %v; want 2 backups, the first from day 9", times, err)
	}
}
