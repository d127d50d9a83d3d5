// This file implements the warning about the services that `cluster node drain` will stop.

package nodecmd

import (
	"context"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/impacttext"
	"github.com/cluster/cluster/server/api"
)

// drainPredictionTimeout is how long the prediction may delay a drain.
const drainPredictionTimeout = 2 * time.Second

// startDrain starts or updates a drain, and warns of the services that it will stop. It asks first,
// because a forced drain stops them at once.
func startDrain(c *cli.Context, client *api.Client, id cluster.ID, req api.NodeDrainRequest) error {
	ctx, cancel := context.WithTimeout(c.Ctx(), drainPredictionTimeout)
	impact, predictErr := client.DrainImpact(ctx, id, api.Query{})
	cancel()
	if _, err := client.DrainNode(c.Ctx(), id, req); err != nil {
		return err
	}
	c.Out.Line("Node %q drain strategy set", id.Short())
	if predictErr == nil {
		warnOfDrain(c.Out, impact, req.DrainSpec)
		return nil
	}
	if node, _, err := client.Node(c.Ctx(), id, api.Query{}); err != nil || node.Status == cluster.NodeStatusReady { // otherwise nothing runs there
		c.Out.Warn("it is unknown which services this drain will stop: %s", termfmt.OneLine(impacttext.Unavailable(predictErr)))
	}
	return nil
}

// warnOfDrain prints the services that cannot leave the node to standard error, if there are any.
func warnOfDrain(out *cli.Output, n *api.NodeImpact, spec *cluster.DrainSpec) {
	stuck := impacttext.Services(n, api.OutcomeStaysDown, api.OutcomeDegraded)
	if len(stuck)+n.Hidden == 0 {
		return
	}
	var effects []string
	if stopped := impacttext.Stopped(n); stopped > 0 {
		effects = append(effects, "stop "+termfmt.Plural(stopped, "service"))
	}
	if degraded := impacttext.Services(n, api.OutcomeDegraded); len(degraded) > 0 {
		effects = append(effects, "degrade "+termfmt.Plural(len(degraded), "service"))
	}
	switch effect := strings.Join(effects, " and "); {
	case spec.Deadline < 0:
		out.Warn("this drain will %s now:", effect)
	case spec.Deadline == 0:
		out.Warn("this drain has no deadline, and cannot finish until these services can move:")
	default:
		out.Warn("this drain will %s in %s, at %s:", effect, termfmt.Duration(spec.Deadline), out.Now().Add(spec.Deadline).Format(time.DateTime))
	}
	stderr := *out
	stderr.Out = out.ErrOut
	p := impactPrinter{out: &stderr}
	p.table("", []string{"Service", "Reason"}, serviceRows(stuck))
	if n.Hidden > 0 {
		stderr.Line("%s", impacttext.Hidden(n))
	}
	p.printRemedies(impacttext.ServiceRemedies(stuck))
	stderr.Line("For a reboot, cancel the drain with `cluster node drain -disable %s`, and run `cluster node maintain %[1]s`.\n"+
		"It moves what can move, and leaves the rest running.", termfmt.OneLine(cli.ShellQuote(n.Node)))
}
