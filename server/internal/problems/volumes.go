// This file finds unavailable volumes, and failed or overdue volume backups.

package problems

import (
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/volumes"
)

// deletionTolerance is how long the deletion of a volume may take before it is a problem.
const deletionTolerance = 10 * time.Minute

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
		if v.IsBackupTest() { // the tested volume has its problems
			continue
		}
		name, holder := qualified(v.Namespace, v.Name), f.Snapshot.Node(v.Holder())
		if v.Backup != nil && v.Backup.Fault != "" { // also if its node is down, or the problem would seem to end
			p := volumeProblem(api.ProblemBackupFailed, v)
			// Since is unknown, because the state has only the time of the last attempt.
			p.Title, p.Detail = "The backup of volume "+name+" failed", v.Backup.Fault+"; "+lastBackup(v)
			p.Remedy = "Fix the cause, or the backup destination. The backup is retried within 10 minutes, " +
				"unless its pause was too long, so check its status then"
			f.add(v.ID.String(), p)
		}
		f.findBackupLapse(v)
		f.findBackupShrink(v)
		f.findFailedBackupTest(v)
		f.findLongPause(v)
		p := volumeProblem(api.ProblemVolumeUnavailable, v)
		p.Title = "Volume " + name + " is unavailable"
		switch {
		case v.State == cluster.VolumeUnavailable && f.Now.Sub(fromNanos(v.ModifyTime)) >= deletionTolerance: // only a deletion stores this state
			p.Severity, p.Detail, p.Since, p.CausedBy = api.SeverityWarning, "its deletion has not finished", fromNanos(v.ModifyTime), f.downProblem(v.Holder())
			p.Remedy, p.Command = "Delete it again", command("volume delete", v.Namespace, v.ID.Short())
		case v.Replication != nil && f.outageOf(v) != nil, v.Share != nil && v.Lost(holder):
			continue
		case !v.Lost(holder) && f.hasInterruptedRestore(v):
			p.Detail, p.Remedy = "its restore was interrupted", "Run the restore again, or `cluster compose up` if that was filling the volume"
			p.Command = volumes.AdviseRestore(f.Snapshot, v, f.Now).Command
		case !v.Lost(holder):
			continue
		case holder == nil:
			p.Detail, p.Remedy = "its node was removed from the cluster; "+lastBackup(v), "Restore it"
		case holder.Alive():
			failure := v.Failure(holder)
			p.Detail, p.Since, p.CausedBy = v.LostReason(holder)+"; "+lastBackup(v), fromSeconds(failure.Since), diskProblem(holder)
			p.Remedy = repairRemedy(holder, *failure) + ", or restore the volume"
		default:
			p.Detail, p.Since, p.CausedBy = "its node "+holder.Name+" is down; "+lastBackup(v), fromSeconds(holder.StatusUpdatedAt), f.downProblem(holder.ID)
			p.Remedy = "Bring its node back, or restore it"
		}
		if p = f.withRestore(p, v); v.Lost(holder) {
			p.Remedy += f.retiredAdvice(v.Replication)
		}
		f.add(v.ID.String(), p)
	}
}

func (f *finder) hasInterruptedRestore(v *cluster.Volume) bool {
	return v.State == cluster.VolumeReady && slices.ContainsFunc(f.Members[v.Holder()].Faults, func(fault cluster.NodeFault) bool {
		return fault.Kind == cluster.FaultRestore && fault.Volume == v.ID
	})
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
