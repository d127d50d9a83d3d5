package problems

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestFailedTestRestoreIsAProblemButItsScratchVolumeIsNot(t *testing.T) {
	c := newBackupCluster(t)
	c.editVolume(1, func(v *cluster.Volume, _ *cluster.VolumeBackup) {
		v.BackupHistory.Tests.Failed = &cluster.BackupTestResult{Error: "corrupt"}
	})
	c.editVolume(2, func(v *cluster.Volume, _ *cluster.VolumeBackup) {
		v.NodeID, v.BackupHistory = cluster.ID{0xee}, &cluster.BackupHistory{TestOf: cluster.ID{1}}
	})
	c.expect("backup-test-failed critical: The test restore of volume data1 failed")
}
