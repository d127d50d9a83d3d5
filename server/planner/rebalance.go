// This file plans the moves that rebalance allocations across nodes.

package planner

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// Moves returns the moves that would spread the jobs' allocations more evenly. Jobs are processed
// in order, each seeing the moves of those before it. stays explains why a group stays on its
// nodes.
func (p *Planner) Moves(snapshot *state.Snapshot, jobs []*cluster.Job) (all []cluster.Move, stays []cluster.RebalanceSkip) {
	for _, job := range jobs {
		in := p.schedulerInput(snapshot, &cluster.Evaluation{Namespace: job.Namespace, JobID: job.ID})
		in.Eval = nil
		for _, m := range all {
			a := snapshot.Alloc(m.AllocID)
			if from, found := findNode(in.Nodes, m.FromID); found {
				in.Nodes[from] = in.Nodes[from].Minus(a)
			}
			if to, found := findNode(in.Nodes, m.ToID); found {
				in.Nodes[to].Used = in.Nodes[to].Used.Plus(a.Group().Resources())
			}
		}
		moves, why := scheduler.Moves(in)
		all = append(all, moves...)
		for i := range job.TaskGroups {
			if text := why[job.TaskGroups[i].Name]; text != "" {
				stays = append(stays, cluster.RebalanceSkip{Namespace: job.Namespace, JobID: job.ID, TaskGroup: job.TaskGroups[i].Name, Why: text})
			}
		}
	}
	return all, stays
}
