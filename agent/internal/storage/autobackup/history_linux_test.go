package autobackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func hourOfDay(hour int) time.Time { return time.Date(2026, 3, 1, hour, 0, 0, 0, time.UTC) }

// storeBackups creates empty backups of the volume "data" from a list of ID@HOUR.
func storeBackups(t *testing.T, list string) (dir string, at *archive.Archive) {
	dir = t.TempDir()
	at, err := archive.Open(dir, nil)
	for item := range strings.FieldsSeq(list) {
		v := &cluster.Volume{Name: "data", ID: cluster.ID{item[0] - '0'}}
		err = cmp.Or(err, os.WriteFile(filepath.Join(dir, archive.NameFor(v, hourOfDay(int(item[2]-'0')))), nil, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir, at
}

// formatBackups is the inverse of storeBackups.
func formatBackups(all []archive.Backup, err error) string {
	if err != nil {
		return err.Error()
	}
	var items []string
	for _, b := range all {
		items = append(items, fmt.Sprintf("%c@%d", b.ID[1], b.At.Hour()))
	}
	return strings.Join(items, " ")
}

// lostVolume has the ID 1, and existed from hour 1 to hour 3.
var lostVolume = cluster.VolumePredecessor{ID: cluster.ID{1}, CreateTime: hourOfDay(1).UnixNano(), ReplaceTime: hourOfDay(3).UnixNano()}

func TestRetentionCoversOnlyTheVolumesHistory(t *testing.T) {
	const before = "1@0 1@1 1@2 5@3 1@4" // an earlier volume with the ID, lostVolume twice, another volume, the old copy
	for name, c := range map[string]struct {
		polls       int
		epoch       uint64
		partitioned bool // after the first poll
		want        string
	}{
		"first backup":     {polls: 1, want: before + " 2@6"},
		"second backup":    {polls: 2, want: "1@0 5@3 1@4 2@7"},
		"restored cluster": {polls: 2, epoch: 9, want: before + " 2@7"},
		"no servers":       {polls: 2, partitioned: true, want: before + " 2@6 2@7"},
	} {
		dir, at := storeBackups(t, before)
		v := cluster.Volume{Name: "data", ID: cluster.ID{2}, HostPath: t.TempDir()}
		runner := newVolumeBackupRunner(config.VolumeBackup{}, &fakeVolumeSource{volume: v})
		runner.report = func(context.Context, cluster.Volume, cluster.VolumeBackup) {}
		for i := range c.polls {
			runner.assignments.fetch = func(context.Context) (api.BackupAssignments, error) {
				if i > 0 && c.partitioned {
					return nil, errors.New("no leader")
				}
				return api.BackupAssignments{v.ID: {Policy: &cluster.BackupPolicy{Interval: time.Hour, Keep: 1},
					Destination:  &api.DestinationConfig{DestinationSettings: api.DestinationSettings{Location: dir}},
					Predecessors: []cluster.VolumePredecessor{lostVolume}, Epoch: c.epoch}}, nil
			}
			runner.run(t.Context(), func() time.Time { return hourOfDay(6 + i) })
		}
		if got := formatBackups(at.List(t.Context(), func(archive.Backup) bool { return true })); got != c.want {
			t.Errorf("%s: backups = %s, want %s", name, got, c.want)
		}
	}
}

func TestHistorySpansReplacements(t *testing.T) {
	original := cluster.Volume{Name: "data", ID: lostVolume.ID}
	recovered := original
	recovered.BackupHistory = &cluster.BackupHistory{Epoch: 9}
	replacement := cluster.Volume{Name: "data", ID: cluster.ID{2},
		BackupHistory: &cluster.BackupHistory{Predecessors: []cluster.VolumePredecessor{lostVolume}}}
	for name, c := range map[string]struct {
		v            cluster.Volume
		epoch        uint64
		stored, want string
	}{
		"replacement":                   {replacement, 0, "1@0 1@2 1@4 2@5 5@6", "1@2 2@5"},
		"snapshot from before it":       {original, 9, "1@2 2@5 5@6", "1@2 2@5"},
		"replaced in a cluster's copy":  {original, 0, "1@2 2@5", "1@2"},
		"backed up since the recovery":  {recovered, 9, "1@2 2@5", "1@2"},
		"original outlives replacement": {original, 9, "1@2 2@5 1@6 2@7", "1@2 1@6"},
	} {
		_, at := storeBackups(t, c.stored)
		if err := markReplacement(t.Context(), at, replacement, replacement.History().Predecessors); err != nil {
			t.Fatal(err)
		}
		if got := formatBackups(listHistory(t.Context(), at, c.v, c.epoch)); got != c.want {
			t.Errorf("%s: history = %s, want %s", name, got, c.want)
		}
	}
}
