package volumes

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestMergeBackupStatus(t *testing.T) {
	good, bad := cluster.VolumeBackup{At: 7, Place: "/backup/x", Bytes: 9}, cluster.VolumeBackup{Failed: 8, Fault: "the disk is full"}
	if now := mergeBackupStatus(&good, &bad); now.At != 7 || now.Place != good.Place || now.Failed != 8 || now.Fault != bad.Fault {
		t.Errorf("after a failure: %+v, want the last good backup and the failure", now)
	}
	if now := mergeBackupStatus(&bad, &good); *now != good {
		t.Errorf("after a success: %+v, want %+v", now, good)
	}
}

func TestShrinkStaysUntilItsNodeClearsItOrAUserDismissesIt(t *testing.T) {
	c := newTestCluster(t)
	id, node, user := c.addData().ID, cluster.BackupHost{NodeID: nodeA}, cluster.BackupHost{Hostname: "laptop"}
	record := func(what string, host cluster.BackupHost, b cluster.VolumeBackup, wantHeld int64) {
		t.Helper()
		done, err := c.manager.RecordBackup(t.Context(), c.Snapshot().Volume(id), &b, host)
		if err != nil {
			t.Fatal(err)
		}
		if got := done.Volume.Backup.Shrink; (got != nil) != (wantHeld != 0) || got != nil && got.At != wantHeld {
			t.Errorf("%s: shrink = %+v, want the time %d", what, got, wantHeld)
		}
	}
	held := func(at int64) *cluster.BackupShrink { return &cluster.BackupShrink{At: at} }
	record("found", node, cluster.VolumeBackup{At: 20, Shrink: held(10)}, 10)
	record("unchanged", node, cluster.VolumeBackup{At: 30}, 10)
	record("failed", node, cluster.VolumeBackup{Failed: 31, Fault: "full"}, 10)
	record("a user's download", user, cluster.VolumeBackup{At: 32, Shrink: held(0), ShrinkDismissed: 99}, 10)
	record("cleared", node, cluster.VolumeBackup{Shrink: held(0)}, 0)
	_, err := c.manager.DismissShrink(t.Context(), c.Snapshot().Volume(id))
	checkError(t, err, "none is reported")
	record("found again", node, cluster.VolumeBackup{At: 50, Shrink: held(40)}, 40)
	_, err = c.manager.DismissShrink(t.Context(), c.Snapshot().Volume(id))
	checkError(t, err, "")
	record("dismissed", node, cluster.VolumeBackup{At: 60}, 0)
	record("a late report", node, cluster.VolumeBackup{At: 70, Shrink: held(40)}, 0)
	record("another shrink", node, cluster.VolumeBackup{At: 80, Shrink: held(70)}, 70)
}
