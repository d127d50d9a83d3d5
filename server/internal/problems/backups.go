// This file finds volume backups that have lapsed, and adds the restore to a lost volume's problem.

package problems

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/backups"
	"github.com/cluster/cluster/server/internal/storage/volumes"
)

// withRestore adds the command that restores the volume, if it is lost.
func (f *finder) withRestore(p api.Problem, v *cluster.Volume) api.Problem {
	if v.Lost(f.Snapshot.Node(v.Holder())) {
		advice := volumes.AdviseRestore(f.Snapshot, v, f.Now)
		p.Remedy, p.Command = p.Remedy+". The command "+advice.Text, advice.Command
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
