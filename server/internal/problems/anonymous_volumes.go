// This file finds replicas that run without the data that they once wrote to an anonymous volume.

package problems

import (
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// takeoverDelay is how long a node may take to report that a volume has passed to a new allocation.
const takeoverDelay = 15 * time.Second

func (f *finder) findVolumesLeftBehind() {
	for _, n := range f.nodes {
		for i := range n.AnonymousVolumes {
			v := &n.AnonymousVolumes[i]
			successor := f.successorWithout(n, v)
			if successor == nil {
				continue
			}
			f.add(v.ID.String(), api.Problem{Code: api.ProblemVolumeLeftBehind, Severity: api.SeverityWarning, Object: v.JobID, Namespace: v.Namespace,
				JobID: v.JobID, NodeID: n.ID, Since: fromNanos(successor.CreateTime), CausedBy: f.downProblem(n.ID),
				Title: jobTitle(successor.Job) + " runs without its earlier data in " + v.Path,
				Detail: fmt.Sprintf("%s runs on node %s, and the data of its anonymous volume is in %s on node %s",
					containerName(successor), successor.NodeName, v.HostPath, n.Name),
				Remedy: "If it has written nothing new, stop and start the job to return it to that data. " +
					"Otherwise copy what you need, and delete the old copy",
				Command: command("volume anonymous delete", v.Namespace, v.ID.Short())})
		}
	}
}

// successorWithout returns the running allocation of the volume's replica if that does not use the
// volume, and otherwise nil.
func (f *finder) successorWithout(n *cluster.Node, v *cluster.AnonymousVolume) *cluster.Allocation {
	if holder := f.Snapshot.Alloc(v.AllocID); holder != nil && !holder.Terminal() && holder.ClientStatus != cluster.ClientUnknown {
		return nil
	}
	for a := range f.Snapshot.AllocsByJob(v.Namespace, v.JobID) {
		switch {
		case a.ID == v.AllocID, a.Terminal(), a.ClientStatus != cluster.ClientRunning, !v.BelongsTo(a.Job.Key(), a.TaskGroup, a.Index):
		case a.NodeID != n.ID && !a.Job.IsSystem():
			return a
		case a.NodeID == n.ID && !slices.ContainsFunc(a.TaskStates, func(t cluster.TaskState) bool {
			return t.Name == v.Task && (t.StartedAt == 0 || f.Now.Sub(fromNanos(t.StartedAt)) < takeoverDelay)
		}):
			return a
		}
	}
	return nil
}
