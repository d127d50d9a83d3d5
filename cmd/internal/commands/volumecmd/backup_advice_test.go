package volumecmd

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestResticIsSuggestedOnlyForLargeArchives(t *testing.T) {
	for b, want := range map[cluster.VolumeBackup]bool{
		{Bytes: largeArchive, Place: "/nas/a.tar.zst"}:     true,
		{Bytes: largeArchive, Place: "/nas/a.tar.zst.age"}: true,
		{Bytes: largeArchive - 1, Place: "/nas/a.tar.zst"}: false,
		{Bytes: largeArchive, Place: "/nas/a/1f3a"}:        false,
	} {
		if got := hasLargeArchives(&cluster.Volume{BackupHistory: &cluster.BackupHistory{Newest: &b}}); got != want {
			t.Errorf("%+v: suggested = %v, want %v", b, got, want)
		}
	}
}
