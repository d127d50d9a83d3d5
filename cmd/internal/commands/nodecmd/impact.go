// This file implements `cluster node impact`.

package nodecmd

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/impacttext"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// Limits of the output without -verbose.
const (
	maxImpactRows     = 25 // of a table
	maxRemedies       = 8  // below a table
	maxRemedyExamples = 3  // the names and the commands of one remedy
)

func nodeImpact(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "impact", Short: "predict what the loss of a node would stop", Args: "[ID|NAME]", MaxArgs: 1,
		Long: "Runs the scheduler on a copy of the cluster state, as if the node had just lost power. It changes\n" +
			"nothing. Without an argument, it summarizes the loss of each node that is up, one at a time.\n\n" +
			"With a node, it shows which services fail over and which stay down, the data that would be lost,\n" +
			"and the effect on the quorum, the ingress and published ports. -json prints one object for a\n" +
			"node, and otherwise a list.\n\n" +
			"Exit status: 0 nothing would stay down, 1 error, 2 a service, the quorum or the ingress would.",
		Example: "cluster node impact\ncluster node impact db1\n" +
			"cluster node impact -t '{{range .}}{{if .Outage}}{{println .Node}}{{end}}{{end}}'",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(),
			&cli.BoolFlag{Name: "verbose", Usage: "do not shorten long lists"}},
		RunWithClient: runImpact,
	})
}

func runImpact(c *cli.Context, client *api.Client) error {
	var node resolve.ClusterNode
	if c.NArg() == 1 {
		var err error
		if node, err = resolve.NodeOrServer(c, client, c.Args().First()); err != nil {
			return err
		}
	}
	impacts, err := client.NodeImpacts(c.Ctx(), node.ID, api.Query{})
	switch notFound := cluster.CodeOf(err) == cluster.CodeNotFound; {
	case notFound && node.Down, err == nil && len(impacts) == 0 && c.NArg() == 1:
		return fmt.Errorf("predict loss of node %s: the node is not up: `cluster problems` shows what its loss has stopped", node.Name)
	case notFound:
		return cluster.Errorf(cluster.CodeNotFound, "predict loss of a node: %s", impacttext.Unavailable(err))
	case err != nil:
		return err
	}
	mayReadVolumes, mayErr := client.May(c.Ctx(), api.ReadVolume, cluster.AllNamespaces, "")
	p := impactPrinter{out: c.Out, verbose: c.Bool("verbose"), volumesHidden: mayErr == nil && !mayReadVolumes}
	switch {
	case c.WantsStructured() && c.NArg() == 1:
		err = c.PrintStructured(impacts[0])
	case c.WantsStructured():
		err = c.PrintStructured(impacts)
	case c.NArg() == 1:
		p.printNode(&impacts[0])
	default:
		p.printOverview(impacts)
	}
	if p.volumesHidden {
		c.Out.Warn("volumes are not shown, for lack of permission: it is unknown which data would be lost")
	}
	if err == nil && slices.ContainsFunc(impacts, func(n api.NodeImpact) bool { return n.Outage }) {
		return &cli.ExitStatus{Status: exitcode.Failed}
	}
	return err
}

// impactPrinter prints predictions.
type impactPrinter struct {
	out           *cli.Output
	verbose       bool
	volumesHidden bool // the token may read none
}

// limit returns n, unless everything is to be printed.
func (p impactPrinter) limit(n int) int {
	if p.verbose {
		return math.MaxInt32
	}
	return n
}

// table prints a header and the first rows, or nothing without rows. title may be "".
func (p impactPrinter) table(title string, header []string, rows [][]string) {
	if len(rows) == 0 {
		return
	}
	if title != "" {
		p.out.Heading(title)
	}
	shown := rows[:min(len(rows), p.limit(maxImpactRows))]
	p.out.Table(append([][]string{header}, shown...))
	if more := len(rows) - len(shown); more > 0 {
		p.out.Line("and %d more: add -verbose to list all", more)
	}
}

func (p impactPrinter) printOverview(nodes []api.NodeImpact) {
	p.out.Line("%s", termfmt.OneLine(impacttext.Summary(nodes)))
	if len(nodes) == 0 {
		return
	}
	nodes = impacttext.WorstFirst(nodes)
	var rows [][]string
	for i := range nodes {
		n := &nodes[i]
		count := func(o api.Outcome) string { return strconv.Itoa(len(impacttext.Services(n, o))) }
		rows = append(rows, []string{n.Node, strconv.Itoa(impacttext.Stopped(n)), count(api.OutcomeDegraded), count(api.OutcomeFailsOver),
			clusterVerdict(n.Quorum), clusterVerdict(n.Ingress), p.volumeCounts(n.Volumes)})
	}
	p.out.Line("")
	p.table("", []string{"Lost Node", "Stay Down", "Degraded", "Fail Over", "Quorum", "Ingress", "Volumes Only There"}, rows)

	// Each node gets a share of the rows, so that the worst one does not crowd out the others.
	outages := lists.Filter(nodes, func(n api.NodeImpact) bool { return n.Outage })
	rows = nil
	for i := range outages {
		share := max(2, (maxImpactRows-len(rows))/(len(outages)-i))
		if rest := countOutageRows(outages[i:]); len(rows)+rest <= maxImpactRows {
			share = rest
		}
		rows = append(rows, outageRows(&outages[i], p.limit(share))...)
	}
	p.table("What Would Stay Down", []string{"Lost Node", "Service", "Reason"}, rows)
	p.out.Line("\nFor details and remedies, run `cluster node impact %s`", termfmt.OneLine(cli.ShellQuote(nodes[0].Node)))
}

func countOutageRows(nodes []api.NodeImpact) (count int) {
	for i := range nodes {
		count += len(outageRows(&nodes[i], math.MaxInt))
	}
	return count
}

// outageRows returns at most limit rows, which must be two or more, of what a node's loss stops.
func outageRows(n *api.NodeImpact, limit int) (rows [][]string) {
	for _, part := range impacttext.ClusterParts(n) {
		if part.Lost {
			rows = append(rows, []string{n.Node, "(" + strings.ToLower(part.Name) + ")", part.Reason})
		}
	}
	for _, s := range impacttext.Services(n, api.OutcomeStaysDown) {
		rows = append(rows, []string{n.Node, impacttext.Qualified(s.Namespace, s.Name), impacttext.Detail(s)})
	}
	total := len(rows) + n.Hidden
	if n.Hidden > 0 {
		rows = append(rows, []string{n.Node, "(hidden)", impacttext.Hidden(n)})
	}
	if len(rows) > limit {
		rows = append(rows[:limit-1], []string{n.Node, fmt.Sprintf("and %d more", total-limit+1), "-"})
	}
	return rows
}

func clusterVerdict(c *api.ClusterImpact) string {
	switch {
	case c == nil:
		return "-"
	case c.Lost:
		return "lost"
	}
	return "kept"
}

func (p impactPrinter) volumeCounts(volumes []api.VolumeImpact) string {
	if p.volumesHidden {
		return "?"
	}
	if n := lists.Count(volumes, func(v api.VolumeImpact) bool { return v.BackedUpAt.IsZero() }); n > 0 {
		return fmt.Sprintf("%d (%d without a backup elsewhere)", len(volumes), n)
	}
	return strconv.Itoa(len(volumes))
}

func (p impactPrinter) printNode(n *api.NodeImpact) {
	p.out.Line("%s", termfmt.OneLine(impacttext.Headline(n)))
	for _, part := range impacttext.ClusterParts(n) {
		p.out.Heading(part.Name + " (" + clusterVerdict(&part.ClusterImpact) + ")")
		p.out.Line("%s", termfmt.OneLine(termfmt.Capitalize(part.Reason)))
		if part.Remedy != "" {
			p.out.Line("Remedy: %s", termfmt.OneLine(part.Remedy))
		}
	}
	p.printServices("Stays Down", "Reason", impacttext.Services(n, api.OutcomeStaysDown))
	if n.Hidden > 0 {
		p.out.Line("\nWould stay down: %s", impacttext.Hidden(n))
	}
	p.printServices("Degraded", "Effect", impacttext.Services(n, api.OutcomeDegraded))
	p.printServices("Fails Over", "Destination", impacttext.Services(n, api.OutcomeFailsOver))
	var addresses [][]string
	for _, s := range n.Services {
		for _, a := range s.Addresses {
			addresses = append(addresses, []string{impacttext.Qualified(s.Namespace, s.Name), a.From, a.To})
		}
	}
	p.table("Changed Addresses", []string{"Service", "Now", "After Failover"}, addresses)
	p.printVolumes(n.Volumes)
	if unaffected := impacttext.Services(n, api.OutcomeUnaffected); len(unaffected) > 0 {
		p.out.Heading(fmt.Sprintf("Unaffected (%d)", len(unaffected)))
		var names []string
		for _, s := range unaffected {
			names = append(names, impacttext.Qualified(s.Namespace, s.Name))
		}
		p.out.Line("%s", termfmt.OneLine(impacttext.Names(names, p.limit(maxImpactRows))))
	}
}

func (p impactPrinter) printServices(title, column string, services []api.ServiceImpact) {
	p.table(fmt.Sprintf("%s (%d)", title, len(services)), []string{"Service", column}, serviceRows(services))
	p.printRemedies(impacttext.ServiceRemedies(services))
}

func serviceRows(services []api.ServiceImpact) (rows [][]string) {
	for _, s := range services {
		rows = append(rows, []string{impacttext.Qualified(s.Namespace, s.Name), impacttext.Detail(s)})
	}
	return rows
}

func (p impactPrinter) printVolumes(volumes []api.VolumeImpact) {
	volumes = impacttext.OldestBackupFirst(volumes)
	var rows [][]string
	for _, v := range volumes {
		rows = append(rows, []string{impacttext.Qualified(v.Namespace, v.Name), p.out.Since(v.BackedUpAt), impacttext.DataLoss(v)})
	}
	p.table(fmt.Sprintf("Data Lost If the Node Never Returns (%d)", len(rows)), []string{"Volume", "Last Backup Elsewhere", "Lost"}, rows)
	p.printRemedies(impacttext.VolumeRemedies(volumes))
}

func (p impactPrinter) printRemedies(remedies []impacttext.Remedy) {
	if len(remedies) > 0 {
		p.out.Line("")
	}
	shown := remedies[:min(len(remedies), p.limit(maxRemedies))]
	for _, r := range shown {
		p.out.Line("Remedy for %s: %s", termfmt.OneLine(impacttext.Names(r.For, p.limit(maxRemedyExamples))), termfmt.OneLine(r.Text))
		commands := r.Commands[:min(len(r.Commands), p.limit(maxRemedyExamples))]
		for _, command := range commands {
			p.out.Line("  %s", termfmt.OneLine(command))
		}
		if more := len(r.Commands) - len(commands); more > 0 {
			p.out.Line("  and %d more like these", more)
		}
	}
	if more := len(remedies) - len(shown); more > 0 {
		p.out.Line("and %d more: add -verbose to list all", more)
	}
}
