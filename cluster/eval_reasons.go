package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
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
	for _, constraint := range slices.Sorted(maps.Keys(m.ConstraintFiltered)) {
		add("Constraint \"%s\": %s excluded by filter", DisplayReason(constraint), nodeCount(m.ConstraintFiltered[constraint]))
		_, remedy := cutOptionRemedy(constraint)
		if advice := cmp.Or(remedy, VolumeAdvice(constraint, namespace), NetworkAdvice(constraint)); advice != "" {
			add("%s", advice)
		}
		if constraint == "missing drivers" {
			add("`cluster node status -verbose NODE` shows why each driver is unavailable")
		}
	}
	if m.NodesExhausted > 0 {
		add("Resources exhausted on %s", nodeCount(m.NodesExhausted))
	}
	for _, class := range slices.Sorted(maps.Keys(m.ClassExhausted)) {
		add("Class %q exhausted on %s", class, nodeCount(m.ClassExhausted[class]))
	}
	for _, dimension := range slices.Sorted(maps.Keys(m.DimensionExhausted)) {
		add("Dimension %q exhausted on %s%s", dimension, nodeCount(m.DimensionExhausted[dimension]), m.shortage(dimension))
		if who := m.PortHolders[dimension]; who != "" {
			add("The port is in use by %s", who)
		}
	}
	return reasons
}

// DisplayReason rewords a key of AllocMetric.ConstraintFiltered for display. The keys themselves are
// fixed: they are stored, and servers and clients of version 0.2.0 match on them.
func DisplayReason(reason string) string {
	if reason == NoNetworks {
		return "bridge networking is not supported"
	}
	if problem, remedy := cutOptionRemedy(reason); remedy != "" {
		return problem
	}
	if rest, taken := strings.CutPrefix(reason, reasonVolumeInUse); taken {
		if name, holder, other := strings.Cut(rest, `": `); other {
			return fmt.Sprintf(`host volume %s" allows one allocation at a time and is in use by %s`, name, strings.TrimSuffix(holder, reasonHolderSuffix))
		}
		return "host volume " + rest + " allows one allocation at a time"
	}
	if !strings.HasPrefix(reason, "host volume ") {
		return reason
	}
	return strings.NewReplacer(
		reasonVolumePending, " is still pending: create it again to finish",
		reasonVolumeBound, ", which the allocation used before, is on node ",
		reasonNodeDraining, ", which is draining",
		reasonNodeIneligible, ", which is ineligible",
		", which is gone", ", which was removed",
	).Replace(reason)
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
