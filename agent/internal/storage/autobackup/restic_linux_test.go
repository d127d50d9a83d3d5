package autobackup

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/volume"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/resticspec"
	"github.com/cluster/cluster/server/api"
)

func TestResticBackupsFollowScheduleAndSurviveReplacement(t *testing.T) {
	r := OpenRestic(t.TempDir(), slog.New(slog.DiscardHandler))
	if r.Attributes(t.Context())[resticspec.Attribute] == "" || testing.Short() {
		t.Skip("needs restic")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	node := &fakeVolumeSource{volume: cluster.Volume{Namespace: "shop", Name: "data", ID: cluster.ID{7}, HostPath: t.TempDir()}}
	d := &api.DestinationConfig{RepositoryPasswords: map[string]string{}}
	d.Format, d.Location = api.FormatRestic, t.TempDir()
	for _, name := range []string{"shop_data-07000000", "shop_data-08000000"} {
		d.RepositoryPasswords[name] = "test"
		must(os.CopyFS(d.Location+"/"+name, os.DirFS("../restic/testdata/repository")))
	}
	var last cluster.VolumeBackup
	runner, policy := newVolumeBackupRunner(config.VolumeBackup{}, node), &cluster.BackupPolicy{Interval: time.Hour, Keep: 2}
	runner.restic, runner.report = r, func(_ context.Context, _ cluster.Volume, b cluster.VolumeBackup) { last = b }
	runner.assignments.fetch = func(context.Context) (api.BackupAssignments, error) {
		return api.BackupAssignments{node.volume.ID: {Policy: policy, Destination: d, Predecessors: node.volume.History().Predecessors}}, nil
	}
	reader, err := openReader(d, config.VolumeBackup{}, r)
	must(err)
	pollAfter := func(wait time.Duration, want string) {
		t.Helper()
		now = now.Add(wait)
		must(os.WriteFile(node.volume.HostPath+"/clock", []byte(now.Format("15:04")), 0o600))
		runner.run(t.Context(), func() time.Time { return now })
		must(runner.removeResticCaches(t.Context()))
		all, err := reader.history(t.Context(), api.ArchiveRequest{Volume: node.volume})
		var got []string
		for _, b := range all {
			got = append(got, b.Volume[:2]+" at "+b.At.UTC().Format("15:04"))
		}
		if strings.Join(got, ", ") != want || err != nil || last.Fault != "" {
			t.Fatalf("the backups are %q, want %s: %v %s", got, want, err, last.Fault)
		}
	}
	pollAfter(0, "07 at 12:00")
	pollAfter(time.Hour, "07 at 13:00, 07 at 12:00")
	clear(runner.next) // as after a restart
	pollAfter(time.Minute, "07 at 13:00, 07 at 12:00")
	pollAfter(time.Hour, "07 at 14:01, 07 at 13:00")
	if want := d.Location + "/data-07000000-20260301-140100.restic"; last.Place != want || last.Bytes != 5 {
		t.Errorf("the report is %+v, want 5 bytes in %s", last, want)
	}

	node.volume.ID, node.volume.BackupHistory = cluster.ID{8}, &cluster.BackupHistory{
		Predecessors: []cluster.VolumePredecessor{{ID: cluster.ID{7}, ReplaceTime: now.UnixNano()}}}
	pollAfter(time.Minute, "08 at 14:02, 07 at 14:01, 07 at 13:00")
	if caches, _ := os.ReadDir(string(r.dir)); len(caches) != 2 || caches[0].Name() != node.volume.ID.String() {
		t.Errorf("the work directory has %v, want only the new volume's cache and tmp", caches)
	}
	req := api.ArchiveRequest{Volume: node.volume, Cluster: node.ClusterID(), Backup: "data-07000000-20260301-130000.restic"}
	from, err := reader.open(t.Context(), req, func(int64) {})
	must(err)
	restored := t.TempDir()
	_, err = volume.Read(t.Context(), from, restored)
	must(err)
	must(from.Close())
	if got, _ := os.ReadFile(restored + "/clock"); string(got) != "13:00" {
		t.Errorf("the restored file has %q", got)
	}
	if left, _ := os.ReadDir(string(r.dir) + "/tmp"); len(left) != 1 || left[0].Name() != "cache" {
		t.Errorf("the restore has left %v", left)
	}
	req.Cluster = cluster.ID{2}
	_, err = reader.open(t.Context(), req, func(int64) {})
	wantError(t, err, "does not record that this cluster made it")
	pollAfter(time.Hour, "08 at 15:02, 08 at 14:02")
}
