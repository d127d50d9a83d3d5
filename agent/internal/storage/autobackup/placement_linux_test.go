package autobackup

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func TestReportSaysWhichDiskHasTheBackup(t *testing.T) {
	dir, copied := t.TempDir(), t.TempDir()
	writeFile(t, copied, cluster.BackupCopyMarker, "")
	var got cluster.BackupDisk
	r := reporter{logger: slog.New(slog.DiscardHandler), send: func(_ context.Context, req api.SelfVolumeRequest) (*cluster.Volume, error) {
		got = req.Backup.Disk
		return nil, nil
	}}
	for place, want := range map[string]cluster.BackupDisk{
		writeFile(t, dir, "data.tar.zst", ""):    cluster.BackupOnVolumeDisk,
		filepath.Join(dir, "repository", "1f3a"): cluster.BackupOnVolumeDisk,
		"/proc/version":                          cluster.BackupOnLocalDisk,
		writeFile(t, copied, "data.tar.zst", ""): "",
		"s3://backups/data.tar.zst":              "",
		"sftp://nas/backups":                     "",
		"":                                       "",
	} {
		r.report(t.Context(), cluster.Volume{HostPath: t.TempDir()}, cluster.VolumeBackup{Place: place})
		if got != want {
			t.Errorf("%q: disk = %q, want %q", place, got, want)
		}
	}
}
