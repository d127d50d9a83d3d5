// This file finds the problems of replicated volumes.

package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/internal/storage/volumestatus"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas"
	"github.com/cluster/cluster/server/state"
)

// connectGrace is how long new replicas may take to connect before that is a problem.
const connectGrace = time.Minute

// outageCodes are the codes with which a critical problem of a volume can explain a job's.
var outageCodes = []api.ProblemCode{api.ProblemVolumeUnavailable, api.ProblemVolumeUnconfirmed, api.ProblemVolumeSplitBrain,
	api.ProblemVolumeSuspended, api.ProblemVolumeNoFailover, api.ProblemVolumeClaimed, api.ProblemVolumeMoveFailing}

func isOutage(p api.Problem) bool {
	return p.Severity == api.SeverityCritical && slices.Contains(outageCodes, p.Code)
}

// ReplicaAdvice returns the problems of the job's replicated and shared volumes, for its diagnosis.
func ReplicaAdvice(sn *state.Snapshot, job *cluster.Job) (advice []cluster.ReplicaAdvice) {
	if !slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return len(g.Volumes) > 0 }) {
		return nil
	}
	f := &finder{Input: Input{Snapshot: sn}}
	f.findReplicaProblems()
	f.findShareProblems()
	for _, p := range f.found {
		if !p.VolumeID.IsZero() && p.Namespace == job.Namespace && usesVolume(job, p.Object) {
			advice = append(advice, cluster.ReplicaAdvice{Volume: p.Object, Text: lowerFirst(p.Title) + ": " + p.Detail,
				Remedy: cluster.Remedy{Command: p.Command, Text: lowerFirst(p.Remedy)}, Outage: isOutage(p)})
		}
	}
	return advice
}

func lowerFirst(text string) string { return strings.ToLower(text[:1]) + text[1:] }

// outageOf returns the problem, among those found so far, for which the volume cannot be used, or nil.
func (f *finder) outageOf(v *cluster.Volume) *api.Problem {
	if i := slices.IndexFunc(f.found, func(p api.Problem) bool { return p.VolumeID == v.ID && isOutage(p) }); i >= 0 {
		return &f.found[i]
	}
	return nil
}

// replicaOutageOf returns the ID of the problem for which one of the job's replicated or shared volumes
// cannot be used, or "".
func (f *finder) replicaOutageOf(job *cluster.Job) string {
	for v := range f.Snapshot.Volumes(job.Namespace) {
		if v.Replication == nil && v.Share == nil && v.ClassMove == nil || !usesVolume(job, v.Name) {
			continue
		}
		if v.Share != nil && f.shareProblemOf(v) != nil {
			return f.shareProblemOf(v).ID
		}
		if p := f.outageOf(v); p != nil {
			return cmp.Or(p.CausedBy, p.ID)
		}
	}
	return ""
}

func (f *finder) findReplicaProblems() {
	for _, set := range replicas.Sets(f.Snapshot) {
		for _, v := range set.Volumes {
			if p := f.replicationProblem(set, v); p.Code != "" {
				for _, replica := range v.Replication.Replicas {
					p.CausedBy = cmp.Or(p.CausedBy, f.downProblem(replica.NodeID), diskProblem(f.Snapshot.Node(replica.NodeID)))
				}
				f.add(v.ID.String(), p)
			}
			f.findMismatch(v)
			f.findFullReplica(v)
		}
	}
}

// replicaProblem returns a critical problem whose title ends with the predicate.
func replicaProblem(code api.ProblemCode, v *cluster.Volume, predicate, detail, remedy string) api.Problem {
	p := volumeProblem(code, v)
	p.Title, p.Detail, p.Remedy = "Volume "+qualified(v.Namespace, v.Name)+" "+predicate, detail, remedy
	return p
}

// replicationProblem returns the volume's most urgent problem of availability or redundancy, or zero.
func (f *finder) replicationProblem(set *replicas.Set, v *cluster.Volume) (p api.Problem) {
	r := v.Replication
	primary, secondary := r.On(r.Primary), r.Secondary()
	switch candidate := promotionCandidate(r); {
	case !r.Formatted || r.Conversion != "" && primary.CanTakeOver():
		return f.provisioningProblem(v)
	case replicas.SplitBrain(r):
		p = replicaProblem(api.ProblemVolumeSplitBrain, v, "has a split brain", "both replicas have changed independently, so they do not connect",
			"Decide which node has the data to keep, and promote it. The other node's changes are lost; its replica becomes an old copy")
		p.Command = f.promoteCommand(v, primary)
	case candidate != nil:
		p = f.unconfirmedProblem(v, candidate)
	case v.Lost(f.Snapshot.Node(r.Primary)): // findVolumeProblems reports it
	case !primary.CanTakeOver() && secondary.CanTakeOver() && set.FailoverObstacle(v) != "":
		p = noFailoverProblem(set, v)
	case !primary.NodeDown && primary.Status.Suspended:
		p = replicaProblem(api.ProblemVolumeSuspended, v, "is suspended",
			"node "+f.nodeName(r.Primary)+" has lost its peer, and freezes I/O until the servers have decided which replica continues",
			"If this lasts, check that the servers have a leader, and that the node's agent reaches them")
	case !primary.NodeDown && primary.Status.Fault != "" && primary.Status.MountPath == "":
		p = replicaProblem(api.ProblemVolumeUnavailable, v, "is unavailable", f.replicaFault(r), "Fix the error on that node, which keeps retrying")
	case isFirstSync(r):
	case !primary.CanTakeOver() || !secondary.CanTakeOver() || f.replicaFault(r) != "":
		p = f.degradedProblem(set, v)
	case r.Target.IsZero() && set.FailoverObstacle(v) != "":
		p = noFailoverProblem(set, v)
		p.Severity = api.SeverityWarning
	}
	return p
}

// isFirstSync reports whether the secondary of a new volume is catching up, and has never been current.
func isFirstSync(r *cluster.Replication) bool {
	return r.Revision == 1 && !r.Redundant() && !replicas.SecondaryLost(r) && r.Secondary().State == cluster.ReplicaJoining &&
		r.Secondary().Since < r.On(r.Primary).Since
}

// replicaFault describes the first replica whose node is down or reports an error, or returns "".
func (f *finder) replicaFault(r *cluster.Replication) string {
	for _, replica := range []*cluster.Replica{r.On(r.Primary), r.Secondary()} {
		switch {
		case replica == nil:
		case replica.NodeDown:
			return "node " + f.nodeName(replica.NodeID) + " is down"
		case replica.Status.Fault != "":
			return "node " + f.nodeName(replica.NodeID) + " reports: " + replica.Status.Fault
		case replica.Status.Disk == cluster.DiskDetached || replica.Status.DiskHung:
			return "the replica's disk on node " + f.nodeName(replica.NodeID) + " has failed"
		}
	}
	return ""
}

// provisioningProblem returns the problem of a creation or conversion that is stuck, or zero.
func (f *finder) provisioningProblem(v *cluster.Volume) (p api.Problem) {
	switch r, fault := v.Replication, f.replicaFault(v.Replication); {
	case fault == "" && f.failsToConnect(r):
		p = replicaProblem(api.ProblemVolumeUnavailable, v, "has replicas that do not connect",
			"node "+f.nodeName(r.Primary)+" has no connection to node "+f.nodeName(r.Secondary().NodeID),
			"Check the firewalls: "+replicas.ConnectRemedy)
		p.Command = "cluster doctor network"
	case fault == "", r.Formatted && r.On(r.Primary).Status.Fault == "":
	case r.Conversion == "":
		p = replicaProblem(api.ProblemVolumeUnavailable, v, "cannot be created", fault, "Fix that, or delete the volume and create it again")
	default:
		p = replicaProblem(api.ProblemVolumeUnavailable, v, "cannot be converted", fault,
			"Fix that, or cancel the conversion by requesting the previous number of replicas. The data is unchanged")
	}
	return p
}

// failsToConnect reports whether the replicas of a new volume should have connected by now.
func (f *finder) failsToConnect(r *cluster.Replication) bool {
	primary := r.On(r.Primary)
	return !r.Formatted && r.Secondary() != nil && primary.Status.Connection != cluster.ConnectionConnected &&
		f.Now.Sub(fromNanos(primary.Since)) >= connectGrace
}

// promotionCandidate returns the replica to offer for a forced promotion, or nil if there is none or
// the volume needs none.
func promotionCandidate(r *cluster.Replication) *cluster.Replica {
	both := []*cluster.Replica{r.On(r.Primary), r.Secondary()}
	if both[1] == nil || slices.ContainsFunc(both, (*cluster.Replica).CanTakeOver) {
		return nil
	}
	for i, replica := range both {
		connected := replica.Status.Connection == cluster.ConnectionConnected && !both[1-i].NodeDown && both[1-i].Status.Fault == ""
		if !replica.NodeDown && replica.State != cluster.ReplicaUnreported && replica.Status.Disk.Intact() &&
			!replica.Status.DiskHung && !connected {
			return replica
		}
	}
	return nil
}

// retiredAdvice returns a sentence to append to the remedy for a lost volume, or "".
func (f *finder) retiredAdvice(r *cluster.Replication) string {
	for _, old := range r.Stored() {
		if n := f.Snapshot.Node(old.NodeID); r.IsRetiredOn(old.NodeID) && n != nil && n.Alive() {
			return ". Node " + n.Name + " still has the replica that a rebuild was replacing: `cluster volume promote -h` shows how to recover it"
		}
	}
	return ""
}

func (f *finder) promoteCommand(v *cluster.Volume, replica *cluster.Replica) string {
	return command("volume promote -node "+cluster.ShellWord(f.nodeName(replica.NodeID)), v.Namespace, v.Name)
}

func (f *finder) unconfirmedProblem(v *cluster.Volume, candidate *cluster.Replica) api.Problem {
	_, peer := v.Replication.Pair(candidate.ID)
	node, other := f.nodeName(candidate.NodeID), f.nodeName(peer.NodeID)
	detail := "the replica on node " + node + " may lack writes that only node " + other + " has"
	if candidate.State == cluster.ReplicaExcluded || candidate.State == cluster.ReplicaJoining {
		detail = "the replica on node " + node + " may lack the writes since " + formatTime(fromNanos(candidate.Since))
	}
	p := replicaProblem(api.ProblemVolumeUnconfirmed, v, "waits for confirmation",
		detail+"; "+cmp.Or(f.replicaFault(v.Replication), "the nodes are not connected"),
		"Bring node "+other+" back, which loses nothing. Otherwise make sure that it is off, and promote the replica on "+node+
			", which permanently loses those writes")
	p.Command = f.promoteCommand(v, candidate)
	return p
}

func noFailoverProblem(set *replicas.Set, v *cluster.Volume) api.Problem {
	return replicaProblem(api.ProblemVolumeNoFailover, v, "cannot fail over", set.FailoverObstacle(v),
		"Let its jobs run on that node, and replicate all their volumes; or move the replica with `cluster volume rebuild -node`")
}

func (f *finder) degradedProblem(set *replicas.Set, v *cluster.Volume) api.Problem {
	r, detail := v.Replication, "it has only one replica"
	p := replicaProblem(api.ProblemVolumeDegraded, v, "is degraded", "", "Check its nodes. It recovers by itself when both replicas work")
	for _, replica := range r.Replicas {
		if !replica.CanTakeOver() {
			detail = "the replica on node " + f.nodeName(replica.NodeID) + " is not up to date"
		}
		if replica.State != cluster.ReplicaCurrent {
			p.Since = fromNanos(replica.Since)
		}
	}
	p.Severity, p.Detail = api.SeverityWarning, cmp.Or(f.replicaFault(r), detail)
	switch primary := r.On(r.Primary); {
	case primary.Status.Resyncing:
		p.Remedy = "Wait for the resynchronization, and keep both nodes running"
	case replicas.SecondaryLost(r) && primary.CanTakeOver() && r.Replacement == nil:
		p.Remedy = fmt.Sprintf("Bring the replica back. Otherwise it is rebuilt after %s, or now with the command", replicas.RebuildDelay(v))
		if _, err := set.NodeForLost(v); err != nil {
			p.Detail, p.Remedy = p.Detail+"; "+err.Error(), "Bring the replica back, or provide a node for a new one"
			if old, found := f.formerReplica(v); found {
				p.Remedy = "Node " + f.nodeName(old.NodeID) + " keeps a former replica as an old copy, which can have writes that the volume lacks. " +
					"Delete it with the command, so that the node can take a new replica; or provide another node"
				p.Command = command("volume delete", v.Namespace, old.ID.Short())
			}
		} else {
			p.Command = command("volume rebuild", v.Namespace, v.Name)
		}
	}
	return p
}

// formerReplica returns an old copy of the volume on a live node.
func (f *finder) formerReplica(v *cluster.Volume) (cluster.VolumeCopy, bool) {
	for n := range f.Snapshot.Nodes() {
		for _, c := range n.VolumeCopies() {
			if old, _ := replicas.OldCopy(f.Snapshot, c); old.FormerReplicaOf == v.ID && n.Alive() {
				return old, true
			}
		}
	}
	return cluster.VolumeCopy{}, false
}

// findMismatch ignores a comparison that predates a replica's last resynchronization.
func (f *finder) findMismatch(v *cluster.Volume) {
	r := v.Replication
	last := volumestatus.LastComparison(r)
	if last.MismatchBytes == 0 || !r.Redundant() || last.VerifiedAt < max(r.Replicas[0].Since, r.Replicas[1].Since) {
		return
	}
	p := replicaProblem(api.ProblemVolumeMismatch, v, "has replicas that differ",
		fmt.Sprintf("the last comparison found %d KiB that differ", last.MismatchBytes>>10),
		"Check the disks and memory of both nodes, and the application's data. If that is intact, rebuild the secondary from the primary")
	p.Since, p.Command = fromNanos(last.VerifiedAt), command("volume rebuild", v.Namespace, v.Name)
	f.add(v.ID.String(), p)
}

// findFullReplica reports the worse of two shortages: of bytes, which are in the primary's status, and
// of inodes, which its node gossips.
func (f *finder) findFullReplica(v *cluster.Volume) {
	const grow = "grow it with `cluster volume create -capacity` or the size in its Compose file"
	status := volumestatus.PrimaryStatus(v.Replication)
	level := hosthealth.DiskSpace(uint64(status.FreeBytes), uint64(status.UsedBytes+status.FreeBytes), false)
	p := replicaProblem(api.ProblemDiskFilling, v, "is nearly full", volumestatus.Usage(v.Replication), "Delete data, or "+grow)
	for _, fault := range f.Members[v.Holder()].Faults {
		inodes := hosthealth.Warning
		if fault.Critical {
			inodes = hosthealth.Critical
		}
		if fault.Kind == cluster.FaultDiskSpace && fault.Volume == v.ID && inodes > level {
			level, p = inodes, replicaProblem(api.ProblemDiskFilling, v, "is running out of inodes", fault.Text, "Delete files, or "+grow)
		}
	}
	if level != hosthealth.OK {
		p.Severity = severity(level == hosthealth.Critical)
		f.add(v.ID.String(), p)
	}
}
