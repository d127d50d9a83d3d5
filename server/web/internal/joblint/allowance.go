// This file finds the permissions that `cluster node allow` must add for a job to run.

package joblint

import (
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/containerpolicy"
	"github.com/cluster/cluster/server/state"
)

// MissingAllowance names the command that allows what keeps the job's groups off all suitable nodes.
func MissingAllowance(sn *state.Snapshot, job *cluster.Job) cluster.Problems {
	var missing containerpolicy.Allowance
	for i := range job.TaskGroups {
		missing = missing.With(missingPermissions(sn, job, &job.TaskGroups[i])...)
	}
	if len(missing) == 0 {
		return nil
	}
	subject := missing.Minimal().Encode()
	return cluster.Problems{{Code: cluster.ProblemAllowance, Subject: subject,
		Text: fmt.Sprintf("to allow these options for the namespace without configuring nodes, run `%s`", cluster.AllowCommand(job.Namespace, subject))}}
}

// missingPermissions returns those of the node that has the fewest other obstacles, or none if a node
// can run the group.
func missingPermissions(sn *state.Snapshot, job *cluster.Job, g *cluster.TaskGroup) (best []containerpolicy.Permission) {
	requirements, mayRun := job.Requirements(g), job.MayRun(g)
	fewest := len(requirements) + 1
	for n := range sn.Nodes() {
		if !mayRun(n) {
			continue
		}
		var missing []containerpolicy.Permission
		obstacles := 0
		for i := range requirements {
			if requirements[i].Check(n) == nil {
				continue
			}
			if p, err := containerpolicy.ParsePermission(requirements[i].MissingPermission(n)); err == nil {
				missing = append(missing, p)
			} else {
				obstacles++
			}
		}
		if obstacles+len(missing) == 0 {
			return nil
		}
		if obstacles < fewest || obstacles == fewest && len(missing) < len(best) {
			best, fewest = missing, obstacles
		}
	}
	return best
}
