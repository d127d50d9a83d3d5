// This file finds lopsided clusters, in which one node has most of the allocations or volumes.

package doctorchecks

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/policy/balance"
	"github.com/cluster/cluster/server/api"
)

// Placement is what the balance check needs besides the jobs and volumes.
type Placement struct {
	Nodes  []api.NodeListStub // the eligible ones, with their resources
	Loads  []api.NodeLoad
	Config cluster.SchedulerConfig
	Pools  []cluster.NodePool
	Moves  []cluster.Move // those that a rebalance of all namespaces would make
}

// Fewer allocations or volumes than these are never lopsided.
const minAllocs, minVolumes = 6, 4

// judgeBalance compares the eligible nodes of each node pool and datacenter. It counts only what its
// remedies can move.
func judgeBalance(r *report, in Input) {
	allocs, volumes := movableAllocs(in), movableVolumes(in)
	for _, nodes := range comparableNodes(in.Placement.Nodes) {
		setSpread := in.Placement.spreadStep(nodes[0].NodePool)
		if n, total := overloadedNode(nodes, allocs, minAllocs); n != nil &&
			(setSpread != "" || slices.ContainsFunc(in.Placement.Moves, func(m cluster.Move) bool { return m.FromID == n.ID })) {
			r.add(Warning, "Most allocations run on one node, so its failure would interrupt most services",
				setSpread+"Run `cluster job rebalance` in each namespace.",
				Subject{n.Name, n.ID, fmt.Sprintf("%d of the %d movable allocations on %d nodes", allocs[n.ID], total, len(nodes))})
		}
		if n, total := overloadedNode(nodes, volumes, minVolumes); n != nil {
			r.add(Warning, "Most volumes are on one node, so its failure would stop most services that have data",
				setSpread+"Move some with `cluster volume move VOLUME -to NODE`, and keep the volumes of one service together.",
				Subject{n.Name, n.ID, fmt.Sprintf("%d of the %d sets of volumes on %d nodes", volumes[n.ID], total, len(nodes))})
		}
	}
}

// spreadStep returns the sentence that gives the pool the spread algorithm, or "" if it has that.
func (p Placement) spreadStep(pool string) string {
	algorithm, step := p.Config.SchedulerAlgorithm, "Run `cluster operator scheduler set-config -scheduler-algorithm spread` first. "
	for _, own := range p.Pools {
		if own.Name == pool && own.SchedulerConfiguration != nil && own.SchedulerConfiguration.SchedulerAlgorithm != "" {
			algorithm = own.SchedulerConfiguration.SchedulerAlgorithm
			step = fmt.Sprintf("Set scheduler_algorithm = \"spread\" in node pool %s first. ", pool)
		}
	}
	if algorithm == cluster.AlgorithmSpread {
		return ""
	}
	return step
}

// comparableNodes groups the nodes by pool and datacenter.
func comparableNodes(nodes []api.NodeListStub) (groups [][]api.NodeListStub) {
	for _, n := range nodes {
		i := slices.IndexFunc(groups, func(g []api.NodeListStub) bool { return g[0].NodePool == n.NodePool && g[0].Datacenter == n.Datacenter })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], n)
	}
	return groups
}

// overloadedNode returns the node that has its share by memory and at least half of the others' too, or
// nil. An excess of less than two is not worth a move.
func overloadedNode(nodes []api.NodeListStub, counts map[cluster.ID]int, minTotal int) (_ *api.NodeListStub, total int) {
	memory := 0
	for _, n := range nodes {
		total, memory = total+counts[n.ID], memory+memoryMB(n)
	}
	for i, n := range nodes {
		share := float64(total*memoryMB(n)) / float64(memory)
		if excess := float64(counts[n.ID]) - share; total >= minTotal && excess >= max(2, (float64(total)-share)/2) {
			return &nodes[i], total
		}
	}
	return nil, total
}

// memoryMB returns the node's schedulable memory, at least 1.
func memoryMB(n api.NodeListStub) int {
	node := cluster.Node{NodeResources: *cmp.Or(n.NodeResources, &cluster.NodeResources{}),
		ReservedResources: *cmp.Or(n.ReservedResources, &cluster.NodeReserved{})}
	return max(1, node.Schedulable().MemoryMB)
}

// selectsNodes reports whether a constraint of the job picks nodes by their identity or metadata.
func selectsNodes(job *cluster.Job) bool {
	constraints := job.Constraints
	for i := range job.TaskGroups {
		constraints = slices.Concat(constraints, job.TaskGroups[i].Constraints)
	}
	return slices.ContainsFunc(constraints, func(c cluster.Constraint) bool {
		return c.Operand != cluster.OperandDistinctProperty && slices.ContainsFunc([]string{"${node.", "${meta.", "${attr.unique."},
			func(prefix string) bool { return strings.HasPrefix(c.LTarget, prefix) })
	})
}

// movableAllocs counts, by node, the running allocations of services without data on their node.
func movableAllocs(in Input) map[cluster.ID]int {
	movable, counts := map[cluster.JobKey]bool{}, map[cluster.ID]int{}
	for _, job := range in.Jobs {
		movable[job.Key()] = job.Type == cluster.JobTypeService && !selectsNodes(job) &&
			slices.ContainsFunc(job.TaskGroups, func(g cluster.TaskGroup) bool { return g.PinnedReason() == "" })
	}
	for _, load := range in.Placement.Loads {
		for _, job := range load.Jobs {
			if movable[cluster.JobKey{Namespace: job.Namespace, ID: job.JobID}] {
				counts[load.NodeID] += job.Running
			}
		}
	}
	return counts
}

// movableVolumes counts, by node, the sets of local volumes that must move together.
func movableVolumes(in Input) map[cluster.ID]int {
	type volumeKey struct{ namespace, name string }
	parent := map[volumeKey]volumeKey{} // a disjoint-set forest
	root := func(key volumeKey) volumeKey {
		for next, ok := parent[key]; ok; next, ok = parent[key] {
			key = next
		}
		return key
	}
	local := map[volumeKey]bool{}
	for _, v := range in.Volumes {
		local[volumeKey{v.Namespace, v.Name}] = v.Share == nil && v.Replication == nil
	}
	var pinned volumeKey // the root of the volumes that cannot move
	for _, job := range in.Jobs {
		for names := range balance.MountedTogether(job) {
			var keys []volumeKey
			if job.IsSystem() || selectsNodes(job) {
				keys = append(keys, pinned)
			}
			for _, name := range names {
				if key := (volumeKey{job.Namespace, name}); local[key] {
					keys = append(keys, key)
				}
			}
			for _, key := range keys {
				if a, b := root(key), root(keys[0]); a != b {
					parent[a] = b
				}
			}
		}
	}
	counts := map[cluster.ID]int{}
	for _, v := range in.Volumes {
		if key := (volumeKey{v.Namespace, v.Name}); local[key] && root(key) == key && key != root(pinned) {
			counts[v.NodeID]++
		}
	}
	return counts
}
