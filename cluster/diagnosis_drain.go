// This file adds notes about draining nodes to a job's diagnosis.

package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// maxDrainNotes limits the draining nodes that a diagnosis names.
const maxDrainNotes = 3

// drainNotes says what happens to the job's allocations on draining nodes.
func (di *DiagnosisInput) drainNotes() (notes []string) {
	affected := map[*Node][]*Allocation{}
	var nodes []*Node
	for _, a := range di.Allocs {
		if a.Terminal() {
			continue
		}
		n := di.node(a.NodeID)
		if n == nil || !n.Alive() || n.DrainStrategy == nil || di.Job.Type == JobTypeSystem && n.DrainStrategy.IgnoreSystemJobs {
			continue
		}
		if affected[n] == nil {
			nodes = append(nodes, n)
		}
		affected[n] = append(affected[n], a)
	}
	slices.SortFunc(nodes, func(a, b *Node) int { return strings.Compare(a.Name, b.Name) })
	for _, n := range nodes[:min(len(nodes), maxDrainNotes)] {
		notes = append(notes, di.drainNote(n, affected[n]))
	}
	if more := len(nodes) - maxDrainNotes; more > 0 {
		notes = append(notes, pluralize(more, "more node with its allocations is draining", "more nodes with its allocations are draining"))
	}
	return notes
}

// drainNote describes one node's drain. Allocations that use a volume there cannot migrate.
func (di *DiagnosisInput) drainNote(n *Node, allocs []*Allocation) string {
	if di.InMaintenance != nil && di.InMaintenance(n.ID) {
		return fmt.Sprintf("node %s is in maintenance: allocations that cannot move keep running until its host shuts down", n.Name)
	}
	deadline := n.DrainStrategy.ForceDeadline
	for _, v := range di.Volumes {
		if v.NodeID != n.ID || v.Move != nil || v.Share != nil || !slices.ContainsFunc(allocs, func(a *Allocation) bool { return a.Uses(v) }) {
			continue
		}
		fate := "keep the drain from completing"
		if !deadline.IsZero() {
			fate = "stop at " + formatClock(deadline.UnixNano()) + " at the latest"
		}
		if v.Replication != nil {
			return fmt.Sprintf("node %s is draining, and waits until another replica of volume %q can take over; otherwise its allocations %s",
				n.Name, v.Name, fate)
		}
		return fmt.Sprintf("node %s is draining, and allocations that use its volume %q %s: `cluster volume move %s -to NODE` takes them to another node", n.Name, v.Name, fate, v.ID.Short())
	}
	fate := "will migrate to other nodes"
	switch {
	case di.Job.IsBatch():
		fate = "can finish there"
	case di.Job.Type == JobTypeSystem:
		fate = "will be stopped last"
	}
	note := fmt.Sprintf("node %s is draining: %s %s", n.Name, pluralize(len(allocs), "allocation", "allocations"), fate)
	if !deadline.IsZero() {
		note += "; the drain's deadline is " + formatClock(deadline.UnixNano())
	}
	return note
}
