// This file counts a node's allocations and the resources that they reserve, for metrics.

package work

import "github.com/cluster/cluster/cluster"

// AllocCounts counts the allocations on a node's disk. Each is in one state.
type AllocCounts struct {
	Pending   int // preparing or starting its tasks
	Blocked   int // waiting for a previous allocation or a volume
	Migrating int // waiting for the ephemeral disk of a previous allocation
	Running   int
	Terminal  int

	Tasks    map[cluster.TaskPhase]int
	Reserved cluster.Capacity // by those that should run now
}

// AllocCounts returns the node's current counts.
func (n *Node) AllocCounts() AllocCounts {
	counts := AllocCounts{Tasks: map[cluster.TaskPhase]int{}}
	for _, r := range n.allRunners() {
		rec := r.record()
		for _, t := range rec.Tasks {
			counts.Tasks[t.State]++
		}
		if rec.Status.Terminal() {
			counts.Terminal++
			continue
		}
		if !rec.Standby && !rec.Alloc.ServerTerminal() { // a replacement shares the capacity of the allocation that it waits for
			counts.Reserved = counts.Reserved.Plus(rec.group().Resources())
		}
		switch {
		case rec.Status == cluster.ClientRunning:
			counts.Running++
		case len(r.migrateLock) > 0:
			counts.Migrating++
		case rec.Standby || n.mustWaitForPredecessor(rec.Alloc) || n.volumeBlocker(*rec) != "":
			counts.Blocked++
		default:
			counts.Pending++
		}
	}
	return counts
}
