// This file plans for nodes in maintenance.

package planner

import (
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/internal/maintenance"
	"github.com/cluster/cluster/server/state"
)

// markMaintenance flags the nodes that are in maintenance.
func markMaintenance(snapshot *state.Snapshot, nodes []scheduler.Node) {
	for _, m := range maintenance.Nodes(snapshot) {
		if at, found := findNode(nodes, m.NodeID); found {
			nodes[at].InMaintenance, nodes[at].Awaited = true, !m.Expired
		}
	}
}

// maintainedJobs returns the jobs that ran on the node when its maintenance started. The replacement
// of an allocation that has ended since may be waiting for the node.
func maintainedJobs(snapshot *state.Snapshot, node cluster.ID) (jobs []*cluster.Job) {
	if m := maintenance.Of(snapshot, node); m != nil {
		for _, s := range m.Services {
			if job := snapshot.Job(s.Namespace, s.JobID); job != nil {
				jobs = append(jobs, job)
			}
		}
	}
	return jobs
}

// displacedBy returns scheduler.Input.Displaced for an evaluation.
func displacedBy(snapshot *state.Snapshot, eval *cluster.Evaluation) map[string][]int32 {
	if eval.TriggeredBy != cluster.TriggerRebalance {
		return nil
	}
	displaced := map[string][]int32{}
	if m := maintenance.Of(snapshot, eval.NodeID); m != nil {
		for _, s := range m.Services {
			if s.Namespace == eval.Namespace && s.JobID == eval.JobID {
				displaced[s.TaskGroup] = s.Indexes
			}
		}
	}
	return displaced
}

// Return returns the evaluation that moves the job's allocations back to the node after its maintenance,
// or nil; see scheduler.Return.
func (p *Planner) Return(snapshot *state.Snapshot, job cluster.JobKey, node cluster.ID) *cluster.Evaluation {
	in := p.schedulerInput(snapshot, &cluster.Evaluation{Namespace: job.Namespace, JobID: job.ID, TriggeredBy: cluster.TriggerRebalance, NodeID: node})
	eval := scheduler.Return(in, node)
	if eval != nil {
		eval.CreateTime, eval.ModifyTime = in.Now.UnixNano(), in.Now.UnixNano()
	}
	return eval
}

// CanDrain reports whether an allocation of the job can leave a draining node now.
func (p *Planner) CanDrain(snapshot *state.Snapshot, job cluster.JobKey) bool {
	return p.drainEval(snapshot, job) != nil
}

// IsHandingOver reports whether the draining node is about to give up the virtual IP, or a claim on a
// shared volume.
func (p *Planner) IsHandingOver(snapshot *state.Snapshot, node *cluster.Node, now time.Time) bool {
	return node.DrainStrategy != nil && (awaitsFlush(snapshot, node, now) || awaitsHandover(node, p.config.Members(), now))
}
