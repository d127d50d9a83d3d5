package cluster

import (
	"fmt"
	"maps"
	"slices"
)

// Reasons formats the placement failure of a job in the namespace as the sentences that Nomad's CLI
// prints.
func (m AllocMetric) Reasons(namespace string) []string {
	var reasons []string
	add := func(format string, args ...any) { reasons = append(reasons, fmt.Sprintf(format, args...)) }
	if m.NodesEvaluated == 0 {
		add("No nodes were eligible for evaluation")
		if m.NodePool != "" && m.NodesInPool == 0 {
			add("No nodes are in node pool %q", m.NodePool)
		}
	}
	for _, dc := range slices.Sorted(maps.Keys(m.NodesAvailable)) {
		if m.NodesAvailable[dc] == 0 {
			add("No nodes are available in datacenter %q", dc)
		}
	}
	for _, class := range slices.Sorted(maps.Keys(m.ClassFiltered)) {
		add("Class %q: %s excluded by filter", class, nodeCount(m.ClassFiltered[class]))
	}
	for _, r := range m.Filtered() {
		add("Constraint \"%s\": %s excluded by filter", r.Text(), nodeCount(r.Nodes))
		if advice := r.Advice(namespace); advice != "" {
			add("%s", advice)
		}
	}
	if m.NodesExhausted > 0 {
		add("Resources exhausted on %s", nodeCount(m.NodesExhausted))
	}
	for _, class := range slices.Sorted(maps.Keys(m.ClassExhausted)) {
		add("Class %q exhausted on %s", class, nodeCount(m.ClassExhausted[class]))
	}
	for _, r := range m.Exhausted() {
		add("Dimension %q exhausted on %s%s", r.Text(), nodeCount(r.Nodes), m.shortage(r.Detail))
		if r.Holder != "" {
			add("The port is in use by %s", r.Holder)
		}
	}
	return reasons
}

// shortage describes the requested and the free amount of a dimension, or returns "" if the servers
// did not report them.
func (m AllocMetric) shortage(dimension string) string {
	requested, free, unit := 0, 0, "MB"
	switch dimension {
	case "cpu":
		requested, free, unit = m.Asked.CPU, m.Free.CPU, "MHz"
	case "memory":
		requested, free = m.Asked.MemoryMB, m.Free.MemoryMB
	case "disk":
		requested, free = m.Asked.DiskMB, m.Free.DiskMB
	}
	if requested == 0 {
		return ""
	}
	return fmt.Sprintf(": an allocation needs %d %s, but no node has more than %d %s free", requested, unit, free, unit)
}

// nodeCount formats a number of nodes.
func nodeCount(n int) string {
	if n == 1 {
		return "1 node"
	}
	return fmt.Sprintf("%d nodes", n)
}
