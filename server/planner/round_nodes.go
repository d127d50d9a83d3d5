// This file shares the scheduler's list of nodes among the plans of one round.

package planner

import (
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/scheduler"
	"github.com/cluster/cluster/server/state"
)

// roundNodes caches Planner.schedulerNodes for one snapshot. Building the list costs more than a
// small plan. It must be reset when the overlay releases a plan.
type roundNodes struct {
	snapshot *state.Snapshot
	nodes    []scheduler.Node
}

// forJob returns the nodes for a plan of the job. They must not be modified, and are valid until
// the next call of add.
func (r *roundNodes) forJob(p *Planner, snapshot *state.Snapshot, key cluster.JobKey) []scheduler.Node {
	job := snapshot.Job(key.Namespace, key.ID)
	for range standbyPairsOf(snapshot, key) {
		return p.schedulerNodes(snapshot, key, job) // the usage differs for this job
	}
	if job != nil && job.IsSystem() {
		return p.schedulerNodes(snapshot, key, job) // it ignores gossip
	}
	if r.snapshot != snapshot {
		*r = roundNodes{snapshot, p.schedulerNodes(snapshot, cluster.JobKey{}, nil)}
	}
	return r.nodes
}

// add accounts for a plan that was made on the snapshot and admitted to the overlay.
func (r *roundNodes) add(snapshot *state.Snapshot, plan *cluster.Plan) {
	if r.snapshot != snapshot {
		*r = roundNodes{}
	}
	addPlacements(r.nodes, snapshot, plan)
}
