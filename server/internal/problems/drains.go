// This file finds the services that a drain cannot migrate, and will stop at its deadline.

package problems

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/storage/replicas"
)

// findBlockedDrains adds one problem for each job and node, so that it is visible to exactly those who
// may read the job.
func (f *finder) findBlockedDrains() {
	for _, n := range f.nodes {
		drain := n.DrainStrategy
		if drain == nil || drain.Deadline == 0 || drain.Forced(f.Now) || !n.Alive() {
			continue
		}
		reported := map[cluster.JobKey]bool{}
		for a := range f.Snapshot.AllocsByNode(n.ID) {
			if a.Terminal() || a.Job.Type != cluster.JobTypeService || reported[a.Job.Key()] || f.hasReplacement(a) {
				continue
			}
			obstacle, blocked := f.drainObstacle(a)
			if !blocked {
				continue
			}
			reported[a.Job.Key()] = true
			node := cluster.ShellWord(n.Name)
			f.add(n.ID.String()+"/"+jobKey(a.Job), api.Problem{Code: api.ProblemDrainBlocked, Severity: api.SeverityWarning,
				Object: a.JobID(), Namespace: a.Namespace(), JobID: a.JobID(), NodeID: n.ID, Since: drain.StartedAt,
				Title: fmt.Sprintf("The drain of node %s will stop %s at %s",
					n.Name, jobName(a.Job), formatTime(drain.ForceDeadline)),
				Detail: obstacle.detail, Command: obstacle.command,
				Remedy: fmt.Sprintf("Cancel the drain with `cluster node drain -disable %s`, and use `cluster node maintain %s` for a reboot. "+
					"To empty the node, %s", node, node, obstacle.remedy)})
		}
	}
}

// hasReplacement reports whether another node already has the allocation's successor.
func (f *finder) hasReplacement(a *cluster.Allocation) bool {
	next := f.Snapshot.Alloc(a.Details().NextAllocation)
	return next != nil && !next.Terminal() && next.NodeID != a.NodeID
}

// migrationObstacle is why an allocation cannot leave its node. remedy is a clause that command carries out.
type migrationObstacle struct{ detail, remedy, command string }

// drainObstacle reports whether the allocation has no other node to go to. Volumes come first: the
// scheduler does not try to place an allocation that waits for its turn, and it fails to place one
// whose volume is still on its way.
func (f *finder) drainObstacle(a *cluster.Allocation) (_ migrationObstacle, blocked bool) {
	inTransit := false
	for v := range f.Snapshot.Volumes(a.Namespace()) {
		if !requestsVolume(a, v.Name) || v.Share != nil {
			continue
		}
		switch why := f.switchoverObstacle(v, a.NodeID); {
		case why != "":
			return migrationObstacle{fmt.Sprintf("its volume %s cannot switch over: %s", v.Name, why),
				"first repair or move the other replica", command("volume status", v.Namespace, v.ID.Short())}, true
		case v.Replication != nil, v.Move != nil && v.Move.From == a.NodeID, v.ClassMove != nil:
			inTransit = true
		case v.NodeID == a.NodeID && !f.hasNamesakeElsewhere(v):
			return migrationObstacle{fmt.Sprintf("its volume %s is only on this node", v.Name),
				"move the volume to another node", command("volume move", v.Namespace, v.ID.Short()) + " -to NODE"}, true
		}
	}
	if inTransit {
		return migrationObstacle{}, false
	}
	for eval := range f.Snapshot.EvalsByJob(a.Namespace(), a.JobID()) {
		if failure, failed := eval.FailedTGAllocs[a.TaskGroup]; failed && eval.Status == cluster.EvalBlocked {
			return migrationObstacle{"no other node can run it: " + strings.Join(failure.Reasons(a.Namespace()), "; "),
				"see what the job needs, and provide it on another node", whyCommand(a.Job)}, true
		}
	}
	return migrationObstacle{}, false
}

// requestsVolume is like Allocation.Uses, but also holds while the volume is assigned to another node.
func requestsVolume(a *cluster.Allocation, name string) bool {
	for _, request := range a.Group().Volumes {
		if request.SourceFor(int(a.Index)) == name {
			return true
		}
	}
	return false
}

// switchoverObstacle returns why a replicated volume cannot leave the node, or "".
func (f *finder) switchoverObstacle(v *cluster.Volume, node cluster.ID) string {
	r := v.Replication
	switch {
	case r == nil || r.Primary != node:
		return ""
	case r.Secondary() == nil || r.DependsOn(node):
		return "it has no other current replica"
	}
	for _, set := range replicas.Sets(f.Snapshot) {
		if i := slices.IndexFunc(set.Volumes, func(member *cluster.Volume) bool { return member.ID == v.ID }); i >= 0 {
			return set.FailoverObstacle(set.Volumes[i])
		}
	}
	return ""
}

// hasNamesakeElsewhere reports whether another node has a volume of the same name. The scheduler then
// decides whether the allocation may use that instead.
func (f *finder) hasNamesakeElsewhere(v *cluster.Volume) bool {
	for other := range f.Snapshot.Volumes(v.Namespace) {
		if other.Name == v.Name && other.NodeID != v.NodeID {
			return true
		}
	}
	return false
}
