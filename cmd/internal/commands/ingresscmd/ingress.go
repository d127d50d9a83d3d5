// This file implements `cluster ingress status`.

package ingresscmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/ingresssetup"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

func ingressStatus(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "status", Short: "show the ingress settings, routes and configuration problems", Args: "[SERVICE]…", MaxArgs: -1,
		Long: "In -json, each node that follows the settings of `cluster ingress enable` has them as Settings.\n" +
			"Request and error counts are totals over all ingress nodes since each one started. An error is a\n" +
			"request that no backend answered. Invalid or ineffective tags are listed below the tables, with\n" +
			"a suggested fix.",
		Example: "cluster ingress status\ncluster ingress status shop -verbose\ncluster ingress status -json", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), &cli.BoolFlag{Name: "verbose", Usage: "also list the backends and their request counts"}},
		RunWithClient: showIngress,
	})
}

// ingressNode is a node that runs the ingress, with the state that it reports.
type ingressNode struct {
	NodeID   cluster.ID
	NodeName string
	Error    string             `json:",omitempty"` // why the state could not be read
	State    route.IngressState `json:",omitzero"`
	// Settings are the cluster's, if the node follows them.
	Settings *api.IngressSettings `json:",omitempty"`
}

func showIngress(c *cli.Context, client *api.Client) error {
	nodes, _, err := client.Nodes(c.Ctx(), api.Query{Filter: fmt.Sprintf("%q in Attributes", cluster.AttributeIngress)})
	if err != nil {
		return err
	}
	stored, _, err := client.IngressSettings(c.Ctx(), api.Query{})
	if err != nil && cluster.ReasonOf(err) != cluster.ErrorUnknownRoute { // older servers have no settings
		return err
	}
	follows := map[cluster.ID]bool{}
	for _, n := range stored.Nodes {
		follows[n.ID] = stored.Settings.Enabled && n.State != api.IngressOverridden
	}
	all := make([]ingressNode, len(nodes))
	var group errgroup.Group
	group.SetLimit(cli.MaxConcurrentNodeRequests)
	for i, n := range nodes {
		all[i] = ingressNode{NodeID: n.ID, NodeName: n.Name}
		if follows[n.ID] {
			all[i].Settings = &stored.Settings
		}
		group.Go(func() error {
			if err := client.Ingress(c.Ctx(), n.ID, &all[i].State); err != nil {
				all[i].Error = c.ExplainError(err).Error()
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	lists.Sort(all, func(a, b ingressNode) int {
		return cmp.Or(strings.Compare(a.NodeName, b.NodeName), a.NodeID.Compare(b.NodeID))
	})
	if c.WantsStructured() {
		return c.PrintStructured(all)
	}
	if stored.Settings.Enabled && c.Args().Len() == 0 {
		printSettings(c.Out, stored.Settings)
		printList(c.Out, "Notes", ingresssetup.Exceptions(stored))
		c.Out.Line("")
	}
	switch {
	case len(all) == 0 && stored.Settings.Enabled:
		c.Out.Line("No node runs the ingress yet: `cluster ingress enable` checks why.")
		return nil
	case len(all) == 0:
		c.Out.Line("Ingress is not enabled on any node: run `cluster ingress enable -h` to see how.")
		return nil
	case c.Args().Len() == 0:
		printIngressNodes(c.Out, all)
	}
	return showRoutes(c, all)
}

// printIngressNodes prints the nodes and their entry points.
func printIngressNodes(o *cli.Output, all []ingressNode) {
	rows := [][]string{{"Node", "Entry Point", "Address", "Connections", "Error"}}
	for _, n := range all {
		if n.Error != "" || len(n.State.Entries) == 0 {
			rows = append(rows, []string{n.NodeName, termfmt.None, termfmt.None, termfmt.None, termfmt.Printable(cmp.Or(n.Error, "no configuration received yet"))})
		}
		for _, e := range n.State.Entries {
			rows = append(rows, []string{n.NodeName, e.Name, e.Address, fmt.Sprint(e.Open), termfmt.Printable(cmp.Or(e.Error, termfmt.None))})
		}
	}
	o.Table(rows)
	for _, n := range all {
		for _, b := range n.State.Blocked {
			problem := fmt.Sprintf("the firewall (%s) blocks the entry point %q", b.Firewall, b.EntryPoint)
			if b.Partial {
				problem += ", except for some addresses or interfaces"
			}
			o.Line("\n%s: %s: run `%s` on the node", o.Bold(n.NodeName), termfmt.OneLine(problem), termfmt.OneLine(b.Command))
		}
	}
}

// showRoutes prints the merged routes of all nodes, limited to the services in the arguments, if
// any.
func showRoutes(c *cli.Context, all []ingressNode) error {
	wanted := c.Args().Slice()
	states := make([]route.IngressState, len(all))
	for i := range all {
		states[i] = all[i].State
	}
	routes, problems := route.MergeStates(states)
	isSelected := func(o route.Origin) bool {
		return len(wanted) == 0 || slices.ContainsFunc(wanted, func(w string) bool { return strings.EqualFold(w, o.From) || w == o.Job })
	}
	routes = slices.DeleteFunc(routes, func(r route.RouterState) bool { return !isSelected(r.Origin) })
	problems = slices.DeleteFunc(problems, func(p route.Problem) bool { return !isSelected(p.Origin) })
	if len(wanted) > 0 && len(routes) == 0 && len(problems) == 0 {
		return cluster.Errorf(cluster.CodeNotFound, "find service %q: it has no ingress route: add a tag such as ingress.host=shop.example.org", cli.TruncateInput(wanted[0]))
	}
	rows := [][]string{{"Rule", "Service", "Job", "Backends", "Requests", "Errors"}}
	for _, r := range routes {
		rows = append(rows, []string{termfmt.Printable(routeLabel(routes, r)), r.From, r.Job, fmt.Sprint(len(r.Endpoints)), fmt.Sprint(r.Total), fmt.Sprint(r.Errors)})
	}
	if len(wanted) == 0 {
		c.Out.Line("")
	}
	if len(routes) == 0 {
		c.Out.Line("No routes: give a Compose service `x-cluster: { host: shop.example.org }`, or a job's service the tag ingress.host=shop.example.org")
	} else {
		c.Out.Table(rows)
	}
	if c.Bool("verbose") {
		printBackends(c.Out, routes)
	}
	for _, p := range problems {
		c.Out.Line("\n%s: %s", c.Out.Bold(termfmt.OneLine(p.Place)), termfmt.OneLine(p.Text))
	}
	return nil
}

// routeLabel returns the route's rule. It adds the router's name if another route has the same
// rule, with other entry points or middleware.
func routeLabel(routes []route.RouterState, r route.RouterState) string {
	rule := cmp.Or(r.Rule, r.Protocol)
	if slices.ContainsFunc(routes, func(other route.RouterState) bool {
		return other.Name != r.Name && cmp.Or(other.Rule, other.Protocol) == rule
	}) {
		rule += " (" + r.Name + ")"
	}
	return rule
}

// printBackends prints the request counts of each backend. They are counted per service, across all its
// routes.
func printBackends(o *cli.Output, routes []route.RouterState) {
	rows := [][]string{{"Service", "Backend", "Address", "Requests", "Errors", "Active", "Last Error"}}
	routes = lists.SortedStable(slices.Values(routes), func(a, b route.RouterState) int { return strings.Compare(a.Service, b.Service) })
	for _, r := range slices.CompactFunc(routes, func(a, b route.RouterState) bool { return a.Service == b.Service }) {
		for _, e := range r.Endpoints {
			rows = append(rows, []string{termfmt.Printable(r.Service), fmt.Sprintf("%.8s", e.ID), e.Address, fmt.Sprint(e.Total), fmt.Sprint(e.Errors), fmt.Sprint(e.Open), cmp.Or(termfmt.Printable(e.Trouble), "<none>")})
		}
	}
	if len(rows) > 1 {
		o.Line("")
		o.Table(rows)
	}
}
