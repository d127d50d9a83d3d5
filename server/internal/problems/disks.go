// This file finds failed disks of clients, and volumes whose own disk fills up.

package problems

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

func repairRemedy(n *cluster.Node, failure cluster.DiskFailure) string {
	return "On " + n.Name + ", " + failure.Repair()
}

func (f *finder) addFailedDisk(n *cluster.Node) {
	f.add(n.ID.String(), api.Problem{Code: api.ProblemDiskUnwritable, Severity: api.SeverityCritical, Object: n.Name, NodeID: n.ID,
		Since: fromSeconds(n.DiskFailure.Since), Title: "Node " + n.Name + " cannot write to its disk",
		Detail: n.DiskFailure.String() + ", so the node starts no tasks",
		Remedy: repairRemedy(n, *n.DiskFailure) + ". The node then recovers by itself"})
}

// diskProblem returns the ID of the problem of the node's failed disk, or "". n can be nil.
func diskProblem(n *cluster.Node) string {
	if n == nil || n.DiskFailure == nil {
		return ""
	}
	return problemID(api.ProblemDiskUnwritable, n.ID.String())
}

// volumeFailureKey identifies the problem of a failed volume.
func volumeFailureKey(n *cluster.Node, v *cluster.VolumeFailure) string {
	if v.ID.IsZero() {
		return n.ID.String() + "/" + v.Name
	}
	return v.ID.String()
}

// findFailedHostVolumes reports the volumes from the agent configuration, which the state does not list.
func (f *finder) findFailedHostVolumes(n *cluster.Node) {
	for _, v := range n.VolumeFailures {
		if v.ID.IsZero() {
			f.add(volumeFailureKey(n, &v), api.Problem{Code: api.ProblemVolumeUnavailable, Severity: api.SeverityCritical,
				Object: v.Name, NodeID: n.ID, Since: fromSeconds(v.Since), CausedBy: diskProblem(n),
				Title: "Host volume " + v.Name + " of node " + n.Name + " is unavailable", Detail: v.String(),
				Remedy: repairRemedy(n, v.DiskFailure) + ". The volume then recovers by itself"})
		}
	}
}

// failedDiskOf returns the ID of the disk or volume problem that explains a diagnosis, or "".
func (f *finder) failedDiskOf(d *cluster.Diagnosis) string {
	for _, c := range d.Causes {
		if c.Code != cluster.CauseDiskFailed {
			continue
		}
		n := f.Snapshot.Node(c.NodeID)
		if id := diskProblem(n); id != "" {
			return id
		}
		if v := n.FailedVolumeOf(f.Snapshot.Alloc(c.AllocID)); v != nil && v.Kind != cluster.DiskShareFailed {
			return problemID(api.ProblemVolumeUnavailable, volumeFailureKey(n, v))
		}
	}
	return ""
}

// addFillingVolume accepts the report only from the volume's own node.
func (f *finder) addFillingVolume(node cluster.ID, fault cluster.NodeFault) {
	v := f.Snapshot.Volume(fault.Volume)
	if v == nil || v.Holder() != node || v.Replication != nil { // see findFullReplica
		return
	}
	p := volumeProblem(api.ProblemDiskFilling, v)
	p.Severity, p.Since, p.Detail = severity(fault.Critical), fromSeconds(fault.Since), fault.Text
	p.Title = "The disk of volume " + qualified(v.Namespace, v.Name) + " on node " + f.nodeName(node) + " is filling up"
	p.Remedy = "Free space on that disk, or enlarge it"
	f.add(v.ID.String(), p)
}
