// This file finds the permissions that `cluster node allow` must add for a job to run.

package joblint

import (
	"fmt"
	"slices"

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

// MissingEngine warns of the groups whose constraint on Docker Engine keeps them off all nodes. The
// scheduler reports no failure for those of a system job.
func MissingEngine(sn *state.Snapshot, job *cluster.Job) (all cluster.Problems) {
	needsEngine := func(c cluster.Constraint) bool {
		return c.LTarget == "${attr.driver.docker.version}" && c.Operand == "is_set"
	}
	for i := range job.TaskGroups {
		g := job.TaskGroups[i]
		if !slices.ContainsFunc(g.Constraints, needsEngine) || hasNode(sn, job.MayRun(&g)) {
			continue
		}
		if g.Constraints = slices.DeleteFunc(slices.Clone(g.Constraints), needsEngine); hasNode(sn, job.MayRun(&g)) {
			all = append(all, cluster.Problem{Path: cluster.Path("").Label("group", g.Name), Code: cluster.ProblemNoEngine, Subject: g.Name,
				Text: `no suitable node has Docker Engine, so the group will wait for one: install Docker on a node, and set engine = "docker" in its plugin "docker" config`})
		}
	}
	return all
}

func hasNode(sn *state.Snapshot, matches func(*cluster.Node) bool) bool {
	for n := range sn.Nodes() {
		if matches(n) {
			return true
		}
	}
	return false
}

// missingPermissions returns those of the node that has the fewest other obstacles, or none if a node
// can run the group. If no node meets the group's constraints, all count, because the one that gets the
// missing label or engine will also need the permissions.
func missingPermissions(sn *state.Snapshot, job *cluster.Job, g *cluster.TaskGroup) (best []containerpolicy.Permission) {
	requirements, mayRun := job.Requirements(g), job.MayRun(g)
	if !hasNode(sn, mayRun) {
		unconstrained := *g
		unconstrained.Constraints = nil
		mayRun = job.MayRun(&unconstrained)
	}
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
