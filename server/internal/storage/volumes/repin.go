// This file lets Compose services that are pinned to a lost node follow their restored volume.

package volumes

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

const nodeNameTarget = "${node.unique.name}"

// repinned returns a copy of a Compose job that is pinned to the named node instead of another one.
// Any other job is returned itself: its constraints may stand for data or devices on the host. For the
// same reason, the constraint on a node ID that host paths add is kept.
func repinned(job *cluster.Job, node string) *cluster.Job {
	if job.Meta[cluster.MetaComposeProject] == "" {
		return job
	}
	changed := false
	repin := func(all []cluster.Constraint) []cluster.Constraint {
		all = slices.Clone(all)
		for i, c := range all {
			if c.LTarget == nodeNameTarget && (c.Operand == "=" || c.Operand == "==") && c.RTarget != node {
				all[i].RTarget, changed = node, true
			}
		}
		return all
	}
	next := *job
	next.Constraints, next.TaskGroups = repin(job.Constraints), slices.Clone(job.TaskGroups)
	for i := range next.TaskGroups {
		next.TaskGroups[i].Constraints = repin(next.TaskGroups[i].Constraints)
	}
	if !changed {
		return job
	}
	return &next
}

// isPinnedTo reports whether a Compose job is pinned to the named node, and to no other.
func isPinnedTo(job *cluster.Job, node string) bool {
	return repinned(job, node) == job && repinned(job, "") != job
}

// obstacleAfterRepin returns why the node cannot run the allocation once Repin has run, or "".
func obstacleAfterRepin(a *cluster.Allocation, n *cluster.Node) string {
	moved := *a
	moved.Job = repinned(a.Job, n.Name)
	return scheduler.Infeasible(&moved, n)
}

// requestsVolume reports whether the job's first allocations use a volume with that name.
func requestsVolume(job *cluster.Job, name string) bool {
	for i := range job.TaskGroups {
		for _, request := range job.TaskGroups[i].Volumes {
			if request.SourceFor(0) == name {
				return true
			}
		}
	}
	return false
}

// Repin moves the pins of the Compose services that use a replacement to its node, as far as the
// caller may submit their jobs. It returns a warning for each pinned job.
func (m *Manager) Repin(ctx context.Context, v *cluster.Volume, maySubmit func(*cluster.Job) bool) (warnings []string) {
	sn, node := m.core.Snapshot(), m.nodeName(v.NodeID)
	ambiguous := slices.ContainsFunc(slices.Collect(sn.Volumes(v.Namespace)), func(other *cluster.Volume) bool {
		return other.Name == v.Name && other.ID != v.ID // a job may be pinned to that one's node
	})
	for job := range sn.Jobs(v.Namespace, "") {
		next := repinned(job, node)
		if next == job || !requestsVolume(job, v.Name) {
			continue
		}
		outcome := "is pinned to another node, and cannot use the restored volume"
		if now := time.Now(); !ambiguous && !job.Stop && maySubmit(job) {
			next.SubmitTime, next.Stable, next.VersionTag = now.UnixNano(), false, nil
			_, err := m.core.Apply(ctx, &state.RegisterJob{At: now.UnixNano(), Job: next, EnforceIndex: true,
				JobModifyIndex: job.JobModifyIndex, Eval: new(next.NewEval(newID(), cluster.TriggerJobRegister, now))})
			if err == nil {
				outcome = "was pinned to the lost node, and is now pinned to " + node
			} else {
				outcome += fmt.Sprintf(" (%v)", err)
			}
		}
		warnings = append(warnings, fmt.Sprintf("job %q %s: set x-cluster.node to %s in its Compose file, "+
			"and run `cluster compose up`", job.ID, outcome, node))
	}
	return warnings
}
