// This file explains why allocations cannot leave a draining node.

package impacttext

import (
	"fmt"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
)

// DrainBlocker says why the scheduler cannot place a group's allocation outside the draining node of
// that name. Commands are in backticks. capacity reports whether more capacity would help.
func DrainBlocker(m cluster.AllocMetric, namespace, node string) (reason string, capacity bool) {
	var parts []string
	for _, r := range m.Filtered() {
		if (r.Code == cluster.PlacementVolumeElsewhere || r.Code == cluster.PlacementVolumeClaimed) && r.Node == node {
			command := "cluster volume move " + cluster.ShellWord(r.Volume)
			if namespace != cluster.DefaultNamespace {
				command += " -namespace " + cluster.ShellWord(namespace)
			}
			return fmt.Sprintf("its volume %q is on this node: move it with `%s -to NODE`", r.Volume, command), false
		}
		text := r.Text()
		if r.Code == cluster.PlacementConstraint {
			text = "the constraint " + text + " is not met"
		}
		if advice := r.Advice(namespace); advice != "" {
			text += " (" + advice + ")"
		}
		parts = lists.AppendUnique(parts, "on "+plural(r.Nodes, "node")+", "+text)
	}
	capacity = m.NodesExhausted > 0 || len(parts) == 0
	m.ClassFiltered, m.ConstraintFiltered = nil, nil
	if rest := m.Reasons(namespace); len(rest) > 0 {
		parts = append(parts, strings.Join(rest, ", "))
	}
	return strings.Join(parts, "; "), capacity
}
