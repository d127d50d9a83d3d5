// This file implements `cluster doctor network`.

package doctorcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func doctorNetwork(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "network", Short: "test bridge network connectivity and explain failures", Args: "[NODE]…", MaxArgs: -1,
		Long: "Each node, or each NODE given, creates temporary bridge network endpoints (as for\n" +
			"`mode = \"bridge\"`) and tests the paths to local allocations, ports, services, DNS and every\n" +
			"other node. A node without bridge allocations is not changed and only reports what it supports.\n\n" +
			"Exit status: 1 if a required check fails.",
		Example: "cluster doctor network\ncluster doctor network -verbose n1", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), &cli.BoolFlag{Name: "verbose", Usage: "also print the checks that pass"}},
		RunWithClient: checkNetworks,
	})
}

func checkNetworks(c *cli.Context, client *api.Client) error {
	nodes, err := nodesToCheck(c, client)
	if err != nil {
		return err
	}
	reports := make([]api.NetworkReport, len(nodes))
	var group errgroup.Group
	group.SetLimit(cli.MaxConcurrentNodeRequests)
	for i, n := range nodes {
		group.Go(func() error {
			reports[i] = checkNetwork(c, client, n)
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	if c.WantsStructured() {
		err = c.PrintStructured(reports)
	} else {
		for _, r := range reports {
			showNetwork(c, r, c.Bool("verbose") || len(reports) == 1)
		}
	}
	if err == nil && slices.ContainsFunc(reports, func(r api.NetworkReport) bool { return !r.Works }) {
		return &cli.ExitStatus{Status: exitcode.Error}
	}
	return err
}

// nodesToCheck returns the nodes in the arguments, or else all nodes that are not down.
func nodesToCheck(c *cli.Context, client *api.Client) ([]api.NodeListStub, error) {
	all, _, err := client.Nodes(c.Ctx(), api.Query{})
	if err != nil {
		return nil, err
	}
	var chosen []api.NodeListStub
	for _, input := range c.Args().Slice() {
		id, err := resolve.NodeID(c, client, input)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(all, func(n api.NodeListStub) bool { return n.ID == id })
		if i < 0 {
			return nil, cluster.Errorf(cluster.CodeNotFound, "find node %q: no node has that ID", cli.TruncateInput(input))
		}
		chosen = append(chosen, all[i])
	}
	if len(chosen) > 0 {
		return chosen, nil
	}
	for _, n := range all {
		if n.Status == cluster.NodeStatusDown {
			c.Out.Warn("skipping node %s, which is down", n.Name)
		} else {
			chosen = append(chosen, n)
		}
	}
	lists.Sort(chosen, func(a, b api.NodeListStub) int { return cmp.Or(strings.Compare(a.Name, b.Name), a.ID.Compare(b.ID)) })
	if len(chosen) == 0 {
		return nil, cluster.Errorf(cluster.CodeNotFound, "check network: no node is up")
	}
	return chosen, nil
}

// checkNetwork runs the network checks on a node. An unreachable node is reported as a failed
// check.
func checkNetwork(c *cli.Context, client *api.Client, n api.NodeListStub) api.NetworkReport {
	report, err := client.TryNetwork(c.Ctx(), n.ID)
	if err == nil {
		return *report
	}
	step := api.NetworkStep{Name: "agent", Result: api.StepFails, Found: c.ExplainError(err).Error(), Advice: "check that the node's agent is running"}
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		step = api.NetworkStep{Name: "agent", Result: api.StepUntried, Found: "this agent version does not support bridge networks", Advice: "cluster upgrade"}
	}
	return api.NetworkReport{NodeID: n.ID, NodeName: n.Name, Works: step.Result != api.StepFails, Steps: []api.NetworkStep{step}}
}

// showNetwork prints a node's failed network checks, or all of them with showAll.
func showNetwork(c *cli.Context, r api.NetworkReport, showAll bool) {
	failed, works := 0, 0
	for _, s := range r.Steps {
		switch s.Result {
		case api.StepFails:
			failed++
		case api.StepWorks:
			works++
		}
	}
	var sum string
	switch {
	case !r.Wanted && failed == 0 && works > 0:
		sum = "no allocation uses a bridge network; the node supports them"
	case !r.Wanted && works > 0:
		sum = "no allocation uses a bridge network; to support them, fix the following:"
	case !r.Wanted:
		sum = "no allocation uses a bridge network, and the node does not support them:"
	case failed == 0:
		sum = fmt.Sprintf("all %d checks passed", works)
	case failed == 1:
		sum = fmt.Sprintf("1 of %d checks failed:", 1+works)
	default:
		sum = fmt.Sprintf("%d of %d checks failed:", failed, failed+works)
	}
	name := cmp.Or(r.NodeName, r.NodeID.Short())
	c.Out.Line("%s: %s", c.Out.Bold(termfmt.Printable(name)), sum)
	width := 0
	for _, s := range r.Steps {
		width = max(width, len([]rune(display.NetworkCheckName(s.Name))))
	}
	for _, s := range r.Steps {
		if !showAll && s.Result != api.StepFails && !s.Note && works > 0 {
			continue
		}
		result := termfmt.Pad(s.Result, len(api.StepUntried))
		switch s.Result {
		case api.StepWorks:
			result = c.Out.Paint("32", result)
		case api.StepFails:
			result = c.Out.Paint("31", result)
		}
		c.Out.Line("  %s  %s  %s", result, termfmt.Pad(termfmt.OneLine(display.NetworkCheckName(s.Name)), width), termfmt.OneLine(s.Found))
		if s.Advice != "" {
			c.Out.Line("  %s  Fix: %s", strings.Repeat(" ", len(api.StepUntried)+2+width), termfmt.Printable(s.Advice))
		}
	}
}
