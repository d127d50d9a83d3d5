// This file prints the nodes section of `cluster status`: drains and missing cgroups.

package statuscmd

import (
	"fmt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/server/api"
)

// maxNodeNotes limits the lines about individual nodes.
const maxNodeNotes = 5

func printNodeSummary(c *cli.Context, client *api.Client, nodes []api.NodeListStub) {
	c.Out.Heading("Nodes")
	c.Out.Line("%s", countNodes(nodes))
	notes := 0
	for _, n := range nodes {
		if n.Status != cluster.NodeStatusReady || !n.Drain {
			continue
		}
		if notes++; notes > maxNodeNotes {
			c.Out.Line("See `cluster node status` for more nodes")
			break
		}
		deadline := ""
		if full, _, err := client.Node(c.Ctx(), n.ID, api.Query{}); err == nil && full.DrainStrategy != nil {
			deadline = display.FormatDrainDeadline(full.DrainStrategy, c.Out.Now().Location())
		}
		c.Out.Line("Node %s is draining%s: follow it with `cluster node drain -monitor %s`", n.Name, deadline, n.ID.Short())
	}
	for _, warning := range cgroupWarnings(nodes) {
		c.Out.Line("%s", warning)
	}
}

// countNodes returns a summary such as "3 of 3 ready, 1 of them draining".
func countNodes(nodes []api.NodeListStub) string {
	ready, draining, ineligible := 0, 0, 0
	for _, n := range nodes {
		if n.Status != cluster.NodeStatusReady {
			continue
		}
		if ready++; n.Drain {
			draining++
		} else if n.SchedulingEligibility == cluster.NodeIneligible {
			ineligible++
		}
	}
	text := fmt.Sprintf("%d of %d ready", ready, len(nodes))
	if draining > 0 {
		text += fmt.Sprintf(", %d of them draining", draining)
	}
	if ineligible > 0 {
		text += fmt.Sprintf(", %d of them ineligible", ineligible)
	}
	return text
}
