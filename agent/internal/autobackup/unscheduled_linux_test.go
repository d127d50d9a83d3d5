package autobackup

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestFailureIsClearedIfTheBackupIsNotScheduled(t *testing.T) {
	failed := &cluster.VolumeBackup{Failed: 1, Fault: "no bucket"}
	volumes := []cluster.Volume{{ID: cluster.ID{0}, Name: "rows", Backup: failed}, {ID: cluster.ID{1}, Name: "cache", Backup: failed}, {ID: cluster.ID{2}, Name: "new"}}
	for name, c := range map[string]struct {
		schedule config.VolumeBackup
		want     []string
	}{
		"no schedule":  {config.VolumeBackup{}, []string{"rows", "cache"}},
		"one selected": {config.VolumeBackup{To: "/mnt", Volumes: []string{"rows"}}, []string{"cache"}},
		"all selected": {config.VolumeBackup{To: "/mnt"}, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			var cleared []string
			reachable := time.Now().Add(time.Hour)
			clearUnscheduled(t.Context(), c.schedule, slices.Clone(volumes), func(request api.SelfVolumeRequest) (*cluster.Volume, error) {
				if time.Now().Before(reachable) {
					return nil, errors.New("no leader")
				}
				v := &volumes[request.ID[0]]
				if request.Backup != nil {
					cleared = append(cleared, v.Name)
				}
				return v, nil
			})
			if !slices.Equal(cleared, c.want) {
				t.Errorf("%s: cleared %q, want %q", name, cleared, c.want)
			}
		})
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
		runner.recorded = func(context.Context, cluster.Volume) *cluster.VolumeBackup { return &status }
		if err := runner.run(t.Context(), func() time.Time { return now }); err != nil {
			t.Fatal(err)
		}
	}
	startAgent()
	now = now.Add(time.Minute)
	status.Failed, status.Fault = now.UnixNano(), "the settings file is missing"
	if startAgent(); status != (cluster.VolumeBackup{}) {
		t.Errorf("the last report is %+v, want an empty one", status)
	}
}
