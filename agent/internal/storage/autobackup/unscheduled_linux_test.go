package autobackup

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestFailureIsClearedIfTheBackupIsNotScheduled(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	for name, c := range map[string]struct {
		schedule config.VolumeBackup
		want     []string
	}{
		"no schedule":  {config.VolumeBackup{}, []string{"rows", "cache"}},
		"one selected": {config.VolumeBackup{To: missing, Volumes: []string{"rows"}}, []string{"cache"}},
		"all selected": {config.VolumeBackup{To: missing}, nil},
	} {
		var cleared []string
		runner := newVolumeBackupRunner(c.schedule, &fakeVolumeSource{volume: cluster.Volume{Name: "rows"}})
		runner.recorded = func(context.Context, cluster.Volume) *cluster.VolumeBackup {
			return &cluster.VolumeBackup{Failed: 1, Fault: "no bucket"}
		}
		runner.report = func(_ context.Context, v cluster.Volume, b cluster.VolumeBackup) {
			if b.Fault == "" {
				cleared = append(cleared, v.Name)
			}
		}
		for _, err := range []error{errors.New("no leader"), nil, nil} {
			runner.assignments.fetch = func(context.Context) (api.BackupAssignments, error) { return nil, err }
			runner.run(t.Context(), time.Now)
		}
		if !slices.Equal(cleared, c.want) {
			t.Errorf("%s: cleared %q, want %q", name, cleared, c.want)
		}
	}
}

func TestFailureFromBeforeARestartIsCleared(t *testing.T) {
	schedule := config.VolumeBackup{To: t.TempDir(), Volumes: []string{"data"}, Interval: time.Hour, Keep: 3}
	node := &fakeVolumeSource{volume: cluster.Volume{Name: "data", ID: cluster.ID{7}, HostPath: t.TempDir()}}
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	var status cluster.VolumeBackup
	startAgent := func() {
		runner := newVolumeBackupRunner(schedule, node)
		runner.report = func(_ context.Context, _ cluster.Volume, b cluster.VolumeBackup) { status = b }
		runner.recorded = func(_ context.Context, v cluster.Volume) *cluster.VolumeBackup {
			return map[cluster.ID]*cluster.VolumeBackup{node.volume.ID: &status}[v.ID]
		}
		runner.run(t.Context(), func() time.Time { return now })
	}
	startAgent()
	now = now.Add(time.Minute)
	status.Failed, status.Fault = now.UnixNano(), "the settings file is missing"
	if startAgent(); status != (cluster.VolumeBackup{}) {
		t.Errorf("the last report is %+v, want an empty one", status)
	}
}
