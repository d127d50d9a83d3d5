package autobackup

import (
	"cmp"
	"context"
	"crypto/rand"
	"os"
	"testing"
	"time"

	"github.com/cluster/cluster/agent/archive"
	"github.com/cluster/cluster/agent/bucket/buckettest"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cluster"
)

func TestLastLargeBackupStaysUntilItIsDismissed(t *testing.T) {
	newBackupStore(t)
	for _, to := range []string{t.TempDir(), "s3://" + buckettest.Bucket} {
		node := &fakeVolumeSource{volume: cluster.Volume{Name: "data", ID: cluster.ID{7}, HostPath: t.TempDir()}}
		block := config.VolumeBackup{To: to, Volumes: []string{"data"}, Interval: time.Hour, Keep: 2}
		var status cluster.VolumeBackup
		// backUp starts a new agent, and returns the stored backups after its first poll.
		backUp := func(hour int) []archive.Backup {
			runner := newVolumeBackupRunner(block, node)
			runner.report = func(_ context.Context, _ cluster.Volume, b cluster.VolumeBackup) {
				status.Shrink = cmp.Or(b.Shrink, status.Shrink)
			}
			runner.recorded = func(context.Context, cluster.Volume) *cluster.VolumeBackup { return &status }
			runner.run(t.Context(), func() time.Time { return hourOfDay(hour) })
			at, err := openBlock(block)
			if err != nil {
				t.Fatal(err)
			}
			defer at.Close()
			stored, err := at.List(t.Context(), func(archive.Backup) bool { return true })
			if err != nil {
				t.Fatal(err)
			}
			return stored
		}
		noise := make([]byte, 4*minShrink)
		rand.Read(noise)
		file := writeFile(t, node.volume.HostPath, "orders", string(noise))
		backUp(1)
		large := backUp(2)[1]
		if status.Shrink != nil {
			t.Fatalf("%s: a volume of constant size has the shrink %+v", to, status.Shrink)
		}
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
		small := backUp(3)[1]
		want := cluster.BackupShrink{At: hourOfDay(2).UnixNano(), Place: to + "/" + large.Name, Bytes: large.Size, NewestBytes: small.Size}
		if status.Shrink == nil || *status.Shrink != want {
			t.Fatalf("%s: shrink = %+v, want %+v", to, status.Shrink, want)
		}
		backUp(4)
		if stored := backUp(5); len(stored) != 3 || stored[0] != large {
			t.Errorf("%s: stored = %v, want the large backup and the two newest", to, stored)
		}
		status.ShrinkDismissed = want.At
		if stored := backUp(6); len(stored) != 2 || stored[0] == large || status.Shrink.At != 0 {
			t.Errorf("%s: after the dismissal: stored = %v, shrink = %+v; want the two newest, and none", to, stored, status.Shrink)
		}
	}
}
