// This file prints the nodes section of `cluster status`: the impact of a lost node, drains and
// missing cgroups.

package statuscmd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/impacttext"
	"github.com/cluster/cluster/server/api"
)

// maxNodeNotes limits the lines about individual nodes.
const maxNodeNotes = 5

// impactTimeout limits the prediction, which can take long in a large cluster.
const impactTimeout = 2 * time.Second

// predictImpact requests the impact of each node's loss in the background. line waits for its summary.
// The caller must call stop.
func predictImpact(ctx context.Context, client *api.Client) (line func() string, stop func()) {
	ctx, cancel := context.WithTimeout(ctx, impactTimeout)
	var text string
	var request sync.WaitGroup
	request.Go(func() { text = impactLine(client.NodeImpacts(ctx, cluster.ID{}, api.Query{})) })
	return func() string { request.Wait(); return text }, func() { cancel(); request.Wait() }
}

func impactLine(nodes []api.NodeImpact, err error) string {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "To see what a lost node would stop, run `cluster node impact`"
	case err != nil:
		return "What a lost node would stop is unknown: " + impacttext.Unavailable(err)
	case len(nodes) < 2:
		return impacttext.Summary(nodes)
	}
	return impacttext.Summary(nodes) + ": see `cluster node impact`"
}

func printNodeSummary(c *cli.Context, client *api.Client, nodes []api.NodeListStub, impact func() string) {
	c.Out.Heading("Nodes")
	c.Out.Line("%s", countNodes(nodes))
	c.Out.Line("%s", termfmt.OneLine(impact()))
	maintenance := display.ReadMaintenance(c.Ctx(), client)
	if r := maintenance.Reboot; r != nil && r.Status == api.RebootRunning {
		c.Out.Line("A rolling reboot is in progress: follow it with `cluster node reboot -monitor`")
	}
	for _, m := range maintenance.Nodes {
		c.Out.Line("Node %s is in maintenance: %s", termfmt.OneLine(m.Node), display.FormatMaintenance(c.Out, &m))
	}
	notes := 0
	for _, n := range nodes {
		if n.Status != cluster.NodeStatusReady || !n.Drain || maintenance.Of(n.ID) != nil {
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
