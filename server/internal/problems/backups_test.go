package problems

import (
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// newBackupCluster returns a cluster whose node a has a backup block for /mnt/nas.
func newBackupCluster(t *testing.T) *testCluster {
	c := newTestCluster(t)
	c.register(nodeA, "a", func(n *cluster.Node) {
		n.Attributes = map[string]string{}
		cluster.BackupBlock{To: "/mnt/nas/"}.SetAttributes(n.Attributes)
	})
	return c
}

// editVolume changes a volume on node a, whose first version has a recent backup in /mnt/nas.
func (c *testCluster) editVolume(id byte, edit func(*cluster.Volume, *cluster.VolumeBackup)) {
	b := &cluster.VolumeBackup{At: c.at(), Place: "/mnt/nas/data.tar.zst"}
	v := cluster.Volume{ID: cluster.ID{id}, Name: "data" + string('0'+id), Namespace: cluster.DefaultNamespace, NodeID: nodeA,
		State: cluster.VolumeReady, Backup: b, BackupHistory: &cluster.BackupHistory{Newest: b, NodeID: nodeA}}
	edit(&v, b)
	write := &state.UpsertVolume{At: c.at(), Volume: &v}
	if before := c.Snapshot.Volume(v.ID); before != nil {
		write.Seen = before.ModifyIndex
	}
	c.apply(write)
}

func TestShrinkIsAProblemWhileBackupsAreScheduled(t *testing.T) {
	c, shrink := newBackupCluster(t), &cluster.BackupShrink{At: 1, Place: "/mnt/nas/large", Bytes: 5 << 20, NewestBytes: 300}
	c.editVolume(1, func(_ *cluster.Volume, b *cluster.VolumeBackup) { b.Shrink = shrink })
	p := c.expect("backup-shrunk warning: Volume data1 has shrunk")[0]
	if !strings.Contains(p.Detail, "/mnt/nas/large") || p.Command != "cluster backup dismiss 01000000" {
		t.Errorf("got %+v, want the held backup and the command that dismisses it", p)
	}
	c.editVolume(1, func(v *cluster.Volume, b *cluster.VolumeBackup) {
		b.Shrink, v.BackupPolicy = shrink, &cluster.BackupPolicy{Off: true}
	})
	c.expect()
}

func TestLongPauseIsAProblemUnlessThePolicyAllowsIt(t *testing.T) {
	c := newBackupCluster(t)
	c.editVolume(1, func(_ *cluster.Volume, b *cluster.VolumeBackup) { b.Pause = 5 * time.Second })
	c.expect()
	c.editVolume(1, func(_ *cluster.Volume, b *cluster.VolumeBackup) { b.Pause = 7 * time.Second })
	c.expect("backup-pause warning: Backups of volume data1 pause its tasks for long")
	c.editVolume(1, func(v *cluster.Volume, b *cluster.VolumeBackup) {
		b.Pause, v.BackupPolicy = 7*time.Second, &cluster.BackupPolicy{MaxPause: time.Minute}
	})
	c.expect()
}

func TestLocalBackupDirectoryIsOneProblemPerNode(t *testing.T) {
	const problem = "backup-local warning: Backups of node a"
	c := newBackupCluster(t)
	onLocalDisk := func(_ *cluster.Volume, b *cluster.VolumeBackup) { b.Disk = cluster.BackupOnLocalDisk }
	c.editVolume(1, onLocalDisk)
	c.editVolume(2, onLocalDisk)
	if p := c.expect(problem)[0]; !strings.HasPrefix(p.Detail, "/mnt/nas has the newest backup of 2 of its volumes") {
		t.Errorf("detail = %s", p.Detail)
	}
	c.editVolume(2, func(*cluster.Volume, *cluster.VolumeBackup) {})
	for name, harmless := range map[string]func(*cluster.Volume, *cluster.VolumeBackup){
		"moved":               func(v *cluster.Volume, _ *cluster.VolumeBackup) { v.BackupHistory.NodeID = nodeB },
		"not scheduled":       func(v *cluster.Volume, _ *cluster.VolumeBackup) { v.BackupPolicy = &cluster.BackupPolicy{Off: true} },
		"another destination": func(_ *cluster.Volume, b *cluster.VolumeBackup) { b.Place = "/mnt/nas2/data.tar.zst" },
	} {
		t.Log(name)
		c.editVolume(1, func(v *cluster.Volume, b *cluster.VolumeBackup) { onLocalDisk(v, b); harmless(v, b) })
		c.expect()
	}

	c.editVolume(1, onLocalDisk)
	for _, id := range []cluster.ID{nodeB, nodeC} {
		c.apply(&state.DeleteNode{At: c.at(), ID: id})
	}
	c.expect() // a single node can use a second disk
	c.editVolume(1, func(_ *cluster.Volume, b *cluster.VolumeBackup) { b.Disk = cluster.BackupOnVolumeDisk })
	c.expect(problem)
}

func TestRestoreAdviceWarnsOfABackupOnTheLostNode(t *testing.T) {
	c := newBackupCluster(t)
	c.editVolume(1, func(_ *cluster.Volume, b *cluster.VolumeBackup) { b.Disk = cluster.BackupOnLocalDisk })
	c.editVolume(2, func(*cluster.Volume, *cluster.VolumeBackup) {})
	c.setStatus(nodeA, cluster.NodeStatusDown)
	found := c.expect("node-down", "  volume-unavailable critical: Volume data1", "  volume-unavailable critical: Volume data2", "backup-local")
	const warning = "backup is on a disk of node a, which is down"
	if !strings.Contains(found[1].Remedy, warning) || strings.Contains(found[2].Remedy, warning) {
		t.Errorf("remedies = %q and %q, want the warning only in the first", found[1].Remedy, found[2].Remedy)
	}
}
