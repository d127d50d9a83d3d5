// Package colocate finds, with dry runs of the scheduler, the nodes that can run several jobs which
// share data. Servers use it on their state. Clients of servers up to 0.3.0 use it through the API.
package colocate

import (
	"iter"
	"maps"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// MaxTrials limits the nodes that are tried, besides the preferred one.
const MaxTrials = 20

// DryRun plans a job. Only the placements and the failures of the result are used.
type DryRun func(*cluster.Job) (*api.JobPlanResponse, error)

// Candidates yields the nodes that can run each of the jobs: the preferred one, and then those that
// the scheduler would choose for the first job. It ends after an error.
func Candidates(jobs []*cluster.Job, c api.Colocation, dryRun DryRun) iter.Seq2[cluster.ID, error] {
	return func(yield func(cluster.ID, error) bool) {
		try := func(node cluster.ID) (more bool) {
			fits, err := fitOn(node, jobs, c, dryRun)
			return !fits && err == nil || yield(node, err) && err == nil
		}
		if !c.Prefer.IsZero() && !try(c.Prefer) {
			return
		}
		var excluded []cluster.Constraint
		groups := c.Groups[jobs[0].ID]
		for range MaxTrials {
			plan, err := dryRun(trialJob(jobs[0], groups, excluded...))
			if err != nil {
				yield(cluster.ID{}, err)
				return
			}
			i := slices.IndexFunc(plan.Placements, func(p api.PlanPlacement) bool { return slices.Contains(groups, p.TaskGroup) })
			if i < 0 || !try(plan.Placements[i].NodeID) {
				return
			}
			excluded = append(excluded, NodeConstraint("!=", plan.Placements[i].NodeID))
		}
	}
}

func fitOn(node cluster.ID, jobs []*cluster.Job, c api.Colocation, dryRun DryRun) (bool, error) {
	for _, job := range jobs {
		plan, err := dryRun(trialJob(job, c.Groups[job.ID], NodeConstraint("=", node)))
		if err != nil || len(Unplaceable(plan, c.KeptPorts)) > 0 {
			return false, err
		}
	}
	return true, nil
}

// trialJob constrains the groups, and makes the scheduler place them: they have at least one replica,
// and count as changed.
func trialJob(job *cluster.Job, groups []string, constraints ...cluster.Constraint) *cluster.Job {
	trial := *job
	trial.TaskGroups = slices.Clone(job.TaskGroups)
	for i := range trial.TaskGroups {
		if g := &trial.TaskGroups[i]; slices.Contains(groups, g.Name) {
			g.Count, g.Meta = max(g.Count, 1), map[string]string{"trial": "true"}
			g.Constraints = slices.Concat(g.Constraints, constraints)
		}
	}
	return &trial
}

// NodeConstraint compares a node's ID with the operator "=" or "!=".
func NodeConstraint(operator string, node cluster.ID) cluster.Constraint {
	return cluster.Constraint{LTarget: "${node.unique.id}", Operand: operator, RTarget: node.String()}
}

// Unplaceable returns the groups with placement failures, sorted, other than for a port that is about
// to be released; see api.Colocation.KeptPorts.
func Unplaceable(plan *api.JobPlanResponse, keptPorts map[string][]int) []string {
	released := func(r cluster.Rejection) bool {
		kept, changes := keptPorts[r.HolderJob]
		return r.Code == cluster.PlacementPortInUse && changes && !slices.Contains(kept, r.Port)
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(plan.FailedTGAllocs)), func(group string) bool {
		return slices.ContainsFunc(plan.FailedTGAllocs[group].Exhausted(), released)
	})
}
