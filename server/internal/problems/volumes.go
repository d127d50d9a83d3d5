// This file finds unavailable volumes, and failed or overdue volume backups.

package problems

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func volumeProblem(code api.ProblemCode, v *cluster.Volume) api.Problem {
	return api.Problem{Code: code, Severity: api.SeverityCritical, Object: v.Name, Namespace: v.Namespace, VolumeID: v.ID, NodeID: v.Holder(),
		Command: command("volume status", v.Namespace, v.ID.Short())}
}

// lastBackup describes the newest backup of a volume.
func lastBackup(v *cluster.Volume) string {
	if v.Backup == nil || v.Backup.At == 0 {
		return "it has no backup"
	}
	return "its last backup is from " + formatTime(fromNanos(v.Backup.At))
}

func (f *finder) findVolumeProblems() {
	for v := range f.Snapshot.Volumes(cluster.AllNamespaces) {
		name, holder := qualified(v.Namespace, v.Name), f.Snapshot.Node(v.Holder())
		if v.Backup != nil && v.Backup.Fault != "" { // also if its node is down, or the problem would seem to end
			p := volumeProblem(api.ProblemBackupFailed, v)
			p.Title, p.Detail, p.Since = "The backup of volume "+name+" failed", v.Backup.Fault+"; "+lastBackup(v), fromNanos(v.Backup.Failed)
			p.Remedy = "Fix the cause, or the node's backup block. The backup is retried every 10 minutes"
			f.add(v.ID.String(), p)
		}
		p := volumeProblem(api.ProblemVolumeUnavailable, v)
		switch {
		case v.State != cluster.VolumeUnavailable && !v.Lost(holder):
			continue
		case holder == nil:
			p.Detail = "its node was removed from the cluster"
		case !holder.Alive():
			p.Detail, p.Since, p.CausedBy = "its node "+holder.Name+" is down", fromSeconds(holder.StatusUpdatedAt), f.downProblem(holder.ID)
		default:
			p.Detail, p.Since = "node "+holder.Name+" no longer has its data", fromNanos(v.ModifyTime)
		}
		p.Title, p.Detail = "Volume "+name+" is unavailable", p.Detail+"; "+lastBackup(v)
		p.Remedy = "Bring its node or disk back, or see how to restore it"
		f.add(v.ID.String(), p)
	}
}

// addOverdueVolume accepts the report only from the volume's own node.
func (f *finder) addOverdueVolume(node cluster.ID, fault cluster.NodeFault) {
	v := f.Snapshot.Volume(fault.Volume)
	if v == nil || v.Holder() != node {
		return
	}
	p := volumeProblem(api.ProblemBackupOverdue, v)
	p.Severity, p.Since = api.SeverityWarning, fromSeconds(fault.Since)
	p.Title, p.Detail = "The backup of volume "+qualified(v.Namespace, v.Name)+" is overdue", "it was due at "+formatTime(p.Since)+"; "+lastBackup(v)
	p.Remedy, p.Command = "Check that the destination responds and is fast enough, and follow the agent's log", "cluster monitor "+cluster.ShellWord(f.nodeName(node))
	f.add(v.ID.String(), p)
}
