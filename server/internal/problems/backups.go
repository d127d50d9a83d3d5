// This file finds volume backups that have lapsed, have shrunk, pause tasks for long or stay on their
// volume's node. It also adds the restore to a lost volume's problem.

package problems

import (
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/internal/text/bytesize"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/volumes"
)

// withRestore adds the command that restores the volume, if it is lost.
func (f *finder) withRestore(p api.Problem, v *cluster.Volume) api.Problem {
	if v.Lost(f.Snapshot.Node(v.Holder())) {
		advice := volumes.AdviseRestore(f.Snapshot, v, f.Now)
		p.Remedy, p.Command = p.Remedy+". The command "+advice.Text, advice.Command
		if warning := volumes.DescribeUnreachableBackup(f.Snapshot, v); warning != "" {
			p.Remedy += ". However, " + warning
		}
	}
	return p
}

// restoreFirst returns the words to insert into the advice to remove a node. They name no volume,
// because the reader of a node's problem may not read volumes.
func (f *finder) restoreFirst(node cluster.ID) string {
	for v := range f.Snapshot.Volumes(cluster.AllNamespaces) {
		if v.Holder() == node && v.State == cluster.VolumeReady {
			return "restore its volumes on other nodes with the commands in their problems, and then "
		}
	}
	return ""
}

// findBackupLapse reports what the volume's node does not report itself.
func (f *finder) findBackupLapse(v *cluster.Volume) {
	p, node := volumeProblem(api.ProblemBackupOverdue, v), f.nodeName(v.Holder())
	reported := func(other api.Problem) bool { return other.Code == p.Code && other.VolumeID == v.ID }
	lapse, due := backups.FindLapse(f.Snapshot, v, f.Now)
	if lapse == backups.NoLapse || v.Backup != nil && v.Backup.Fault != "" || slices.ContainsFunc(f.found, reported) {
		return
	}
	p.Severity, p.Title = api.SeverityWarning, "Volume "+qualified(v.Namespace, v.Name)+" is not being backed up"
	switch lapse {
	case backups.Overdue:
		f.addOverdueVolume(v.Holder(), cluster.NodeFault{Volume: v.ID, Since: due.Unix()})
		return
	case backups.Unsupported:
		p.Detail = "its node " + node + " runs an older version, which ignores backup policies; " + lastBackup(v)
		p.Remedy = "Upgrade the node with `cluster upgrade`, or move the volume. Then check its status"
	case backups.Ended:
		p.Detail = "a backup block covered it on its previous node, but none does on node " + node + "; " + lastBackup(v)
		p.Remedy = "Give it a policy with `cluster backup policy set`, which follows it between nodes; " +
			"with -off, it needs no backups. Then check its status"
	}
	f.add(v.ID.String(), p)
}

// findBackupShrink reports a held backup. Without a schedule, no backup expires and none is held.
func (f *finder) findBackupShrink(v *cluster.Volume) {
	if v.Backup == nil || v.Backup.Shrink == nil {
		return
	}
	if policy, _ := backups.PolicyOf(f.Snapshot, v); policy.Off {
		return
	}
	p, held := volumeProblem(api.ProblemBackupShrunk, v), v.Backup.Shrink
	p.Severity, p.Title = api.SeverityWarning, "Volume "+qualified(v.Namespace, v.Name)+" has shrunk sharply"
	p.Detail = fmt.Sprintf("its backups went from %s to %s, so the one of %s is kept: %s", bytesize.Format(held.Bytes),
		bytesize.Format(held.NewestBytes), formatTime(fromNanos(held.At)), held.Place)
	p.Remedy = "If data was lost, restore that backup. If the volume is meant to be smaller, dismiss this, and that backup can expire"
	p.Command = command("backup dismiss", v.Namespace, v.ID.Short())
	f.add(v.ID.String(), p)
}

// findLongPause reports the pause of the newest backup, unless the policy's limit allows it.
func (f *finder) findLongPause(v *cluster.Volume) {
	newest := v.History().Newest
	if newest == nil || newest.Pause <= volumestatus.LongPause {
		return
	}
	if policy, _ := backups.PolicyOf(f.Snapshot, v); policy.Off || policy.MaxPause >= newest.Pause {
		return
	}
	p := volumeProblem(api.ProblemBackupPause, v)
	p.Severity, p.Title = api.SeverityWarning, "Backups of volume "+qualified(v.Namespace, v.Name)+" pause its tasks for long"
	p.Detail = fmt.Sprintf("the one of %s paused them for %s", formatTime(fromNanos(newest.At)), newest.Pause.Round(100*time.Millisecond))
	p.Remedy = volumestatus.PauseAdvice + ". To accept the pause, set a higher -max-pause in the volume's backup policy"
	f.add(v.ID.String(), p)
}

// findLocalBackups reports each directory of a node once. It names no volume; see restoreFirst.
func (f *finder) findLocalBackups() {
	for _, d := range backups.FindLocalDirectories(f.Snapshot) {
		node := f.nodeName(d.Node)
		p := api.Problem{Code: api.ProblemBackupLocal, Severity: api.SeverityWarning, Object: node, NodeID: d.Node,
			Title: "Backups of node " + node + " would be lost with it"}
		disk, whose := "on a disk of that node", "one of its volumes"
		if d.OwnDisk {
			disk = "on the same file system as the data"
		}
		if d.Volumes > 1 {
			whose = fmt.Sprintf("%d of its volumes", d.Volumes)
		}
		p.Detail = fmt.Sprintf("%s has the newest backup of %s, and is %s", d.Path, whose, disk)
		p.Remedy = "Mount network storage there, or use a bucket. If another program copies the directory to a different host, " +
			"create the file " + path.Join(d.Path, cluster.BackupCopyMarker) + ". The problem ends with the next backups"
		if d.Destination != "" {
			p.Remedy, p.Command = p.Remedy+". To check the fix, test the destination", "cluster backup destination test "+cluster.ShellWord(d.Destination)
		}
		f.add(d.Node.String()+d.Path, p)
	}
}
