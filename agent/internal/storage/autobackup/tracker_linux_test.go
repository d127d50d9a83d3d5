package autobackup

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
)

func TestNilTrackerHasNoStatuses(t *testing.T) {
	var tracker *Tracker
	tracker.setResult(cluster.ID{}, time.Now(), errors.New("failed"))
	if got := tracker.Statuses(); got != nil {
		t.Error(got)
	}
}

func TestTrackerFollowsVolumeBackups(t *testing.T) {
	settings := filepath.Join(t.TempDir(), "store.env")
	schedule := config.VolumeBackup{To: t.TempDir(), Volumes: []string{"data"}, Interval: time.Hour, Keep: 3, EnvFile: settings}
	node := &fakeVolumeSource{volume: cluster.Volume{Name: "data", ID: cluster.ID{7}, HostPath: t.TempDir()}}
	start := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	var runner *volumeBackupRunner
	var reports []cluster.VolumeBackup
	restart := func() {
		runner = newVolumeBackupRunner(schedule, node)
		runner.report = func(_ context.Context, _ cluster.Volume, b cluster.VolumeBackup) { reports = append(reports, b) }
	}
	minute := func(n int) time.Time { return start.Add(time.Duration(n) * time.Minute) }
	// expect polls at a minute. failedAt is -1 if the attempt must succeed.
	expect := func(at, due, failedAt, reported int) {
		t.Helper()
		runner.run(t.Context(), func() time.Time { return minute(at) })
		got := runner.tracker.Statuses()
		if len(got) != 1 || len(reports) != reported {
			t.Fatalf("minute %d: statuses %+v, reports %+v; want 1 status and %d reports", at, got, reports, reported)
		}
		s, failed := got[0], failedAt >= 0
		if s.Volume != node.volume.ID || !s.Due.Equal(minute(due)) || s.Period != time.Hour || (s.Err != "") != failed || s.FailedAt.Equal(minute(failedAt)) != failed || reports[reported-1].Fault != s.Err {
			t.Errorf("minute %d: status %+v, last report %+v; want due at minute %v, failed = %v", at, s, reports[reported-1], due, failed)
		}
	}
	writeSettings := func() {
		if err := os.WriteFile(settings, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	restart()
	expect(0, 0, 0, 1) // the settings file is missing
	expect(1, 0, 0, 1)
	expect(10, 0, 0, 2)
	writeSettings()
	expect(11, 71, -1, 3)
	os.Remove(settings)
	expect(12, 71, 12, 4)
	writeSettings()
	expect(13, 71, -1, 5) // the failure is cleared without a new backup
	node.err = errors.New("the disk fails")
	expect(80, 71, 80, 6)
	expect(90, 71, 80, 7)
	restart()
	expect(95, 71, 95, 8)
	node.err = nil
	expect(105, 165, -1, 9)

	node.volume.Name = "other"
	if runner.run(t.Context(), func() time.Time { return minute(106) }); len(runner.tracker.Statuses()) != 0 {
		t.Errorf("a volume that is not selected is tracked: %+v", runner.tracker.Statuses())
	}
}

func TestTrackerFollowsClusterBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, start := t.TempDir(), time.Now()
		file := filepath.Join(dir, backupPrefix+start.Add(-time.Minute).UTC().Format(backupTimeLayout)+backupSuffix)
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		for path, want := range map[string]Status{dir: {Due: start.Add(59 * time.Minute)}, file: {Due: start, FailedAt: start}} {
			var tracker Tracker
			ctx, cancel := context.WithCancel(t.Context())
			go RunCluster(ctx, ClusterConfig{Schedule: config.Backup{Dir: path, Interval: time.Hour, Keep: 1}, Tracker: &tracker, Logger: slog.New(slog.DiscardHandler)})
			synctest.Wait()
			cancel()
			got := tracker.Statuses()
			if len(got) != 1 || !got[0].Due.Equal(want.Due) || !got[0].FailedAt.Equal(want.FailedAt) || (got[0].Err == "") != want.FailedAt.IsZero() || got[0].Period != time.Hour {
				t.Errorf("%s: got %+v, want %+v", path, got, want)
			}
		}
	})
}
