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
