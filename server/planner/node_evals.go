// This file creates the evaluations for a node that comes, goes or changes.

package planner

import (
	"maps"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// EvalsForNode returns the evaluations that a change of the node requires. Blocked evaluations are
// retried automatically.
func EvalsForNode(snapshot *state.Snapshot, node *cluster.Node, now time.Time) []cluster.Evaluation {
	seed := randomSeed()
	var evals []cluster.Evaluation
	for _, job := range affectedJobs(snapshot, node.ID) {
		eval := job.NewEval(cluster.IDFrom(seed, uint32(len(evals))), cluster.TriggerNodeUpdate, now)
		eval.NodeID, eval.NodeModifyIndex = node.ID, node.ModifyIndex
		evals = append(evals, eval)
	}
	return evals
}

// affectedJobs returns the jobs to evaluate when the node comes or goes: jobs with allocations on
// it (even if they are stopping or the job was purged), jobs whose only allocation was lost with
// it or that wait for its maintenance, and all system jobs, which may now fit on it.
func affectedJobs(snapshot *state.Snapshot, node cluster.ID) []*cluster.Job {
	jobs := map[cluster.JobKey]*cluster.Job{}
	for alloc := range snapshot.AllocsByNode(node) {
		lostSingleton := alloc.ClientStatus == cluster.ClientLost && alloc.Group().Unique() && alloc.Details().NextAllocation.IsZero()
		if alloc.Occupies() || lostSingleton {
			jobs[alloc.Job.Key()] = alloc.Job
		}
	}
	for key := range jobs {
		if job := snapshot.Job(key.Namespace, key.ID); job != nil {
			jobs[key] = job
		}
	}
	for _, job := range maintainedJobs(snapshot, node) {
		jobs[job.Key()] = job
	}
	for job := range snapshot.Jobs(cluster.AllNamespaces, "") {
		if job.IsSystem() && !job.Stop {
			jobs[job.Key()] = job
		}
	}
	return slices.Collect(maps.Values(jobs))
}
