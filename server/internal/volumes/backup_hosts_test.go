package volumes

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestMergeBackupStatus(t *testing.T) {
	good, bad := cluster.VolumeBackup{At: 7, Place: "/backup/x", Bytes: 9}, cluster.VolumeBackup{Failed: 8, Fault: "the disk is full"}
	if now := mergeBackupStatus(&good, &bad); now.At != 7 || now.Place != good.Place || now.Failed != 8 || now.Fault != bad.Fault {
		t.Errorf("after one that failed: %+v", now)
	}
	if now := mergeBackupStatus(&bad, &good); *now != good {
		t.Errorf("after a good one: %+v", now)
	}
}
