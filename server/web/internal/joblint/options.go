// This file implements the warnings about task options that no node can run.

package joblint

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/state"
)

// UnrunnableOptions warns of the task options that keep a group off all nodes that have its
// drivers. Such groups stay unplaced until a node can run them.
func UnrunnableOptions(sn *state.Snapshot, job *cluster.Job) (all cluster.Problems) {
	for i := range job.TaskGroups {
		g := &job.TaskGroups[i]
		requirements := job.Requirements(g)
		if len(requirements) == 0 {
			continue
		}
		var nodes []*cluster.Node
		for n := range sn.Nodes() {
			inPool := job.NodePool == cluster.AllNodePool || n.NodePool == job.NodePool
			lacksDriver := slices.ContainsFunc(g.Tasks, func(t cluster.Task) bool { return !n.Drivers[t.Driver].Healthy })
			if n.Status != cluster.NodeStatusDown && inPool && job.AllowsDatacenter(n.Datacenter) && !lacksDriver {
				nodes = append(nodes, n)
			}
		}
		all = append(all, unmetRequirements(g, requirements, nodes)...)
	}
	return all
}

// unmetRequirements returns nothing if one of the nodes meets all requirements. Otherwise it returns
// those that no node meets or, if there are none, those that exclude each other.
func unmetRequirements(g *cluster.TaskGroup, requirements []cluster.Requirement, nodes []*cluster.Node) cluster.Problems {
	reasons, excluded := make([]*cluster.PlacementReason, len(requirements)), make([]int, len(requirements))
	for _, n := range nodes {
		feasible := true
		for i := range requirements {
			if reason := requirements[i].Check(n); reason != nil {
				reasons[i], feasible = reason, false
				excluded[i]++
			}
		}
		if feasible {
			return nil
		}
	}
	least, text := 1, "no node can run all options of the group, so it will wait for one that can: "
	if slices.Contains(excluded, len(nodes)) {
		least, text = max(1, len(nodes)), "no node can run this, so the group will wait for one that can: "
	}
	var unmet cluster.Problems
	for i, r := range requirements {
		if excluded[i] < least {
			continue
		}
		group := cluster.Path("").Label("group", g.Name)
		at := group.Label("task", r.Task).Field("config").Field(r.Option)
		if r.Option == "network" || r.Option == "dns" {
			at = group.Index("network", 0)
		}
		problem := cluster.Problem{Path: at, Text: text + reasons[i].Key()}
		if excluded[i] == len(nodes) {
			problem.Code, problem.Subject = cluster.ProblemUnrunnable, reasons[i].Detail+"; "+reasons[i].Remedy
		}
		unmet = lists.AppendUnique(unmet, problem)
	}
	return unmet
}
