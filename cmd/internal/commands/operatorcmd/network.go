// This file implements `cluster operator network`, for the bridge network address range.

package operatorcmd

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/server/api"
)

func networkStatus(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "status", Short: "show the bridge network address range and each node's subnet", Example: "cluster operator network status", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.NetworkRead.Path, api.Query{})
			}
			view, err := client.Network(c.Ctx())
			if err != nil {
				return err
			}
			if len(view.Prefixes()) == 0 {
				c.Out.Line("No job has used a bridge network yet. The address range is chosen when the first one does, or with `cluster operator network set`.")
				return nil
			}
			c.Out.Pairs([]cli.Pair{{Key: "Address Range", Value: view.AddressRange.String()}})
			rows := [][]string{{"Node ID", "Node Name", "IPv4", "IPv6"}}
			for _, n := range view.Nodes {
				name := cmp.Or(n.NodeName, "(removed)")
				rows = append(rows, []string{n.NodeID.Short(), name, formatPrefix(n.IPv4), formatPrefix(n.IPv6)})
			}
			if len(rows) > 1 {
				c.Out.Line("")
				c.Out.Table(rows)
			}
			return nil
		},
	})
}

func formatPrefix(p netip.Prefix) string {
	if !p.IsValid() {
		return "-"
	}
	return p.String()
}

func networkSet(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "set", Short: "set the bridge network address range", Args: "PREFIX...", MinArgs: 1, MaxArgs: 2,
		Long: "Allocations with `mode = \"bridge\"` get addresses that are reachable across the cluster. By\n" +
			"default, the cluster picks a private range that no node has a route to. The range cannot change\n" +
			"while such a job is running, so set it first.\n\n" +
			"Specify an IPv4 prefix, an IPv6 prefix or both. An address family that you omit is disabled.",
		Example: "cluster operator network set 10.200.0.0/16\ncluster operator network set 10.200.0.0/16 fd12:3456:789a::/48",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			to, err := parseRange(c.Args().Slice())
			if err != nil {
				return err
			}
			if err := client.SetNetwork(c.Ctx(), to); err != nil {
				return err
			}
			c.Out.Line("Allocations get addresses from %s.", to)
			return nil
		},
	})
}

// parseRange parses at most one prefix per address family.
func parseRange(texts []string) (to cluster.AddressRange, err error) {
	for _, text := range texts {
		prefix, err := netip.ParsePrefix(text)
		if err != nil {
			return to, fmt.Errorf("address range %q: expected CIDR notation, such as 10.200.0.0/16", text)
		}
		family := &to.IPv4
		if prefix.Addr().Is6() {
			family = &to.IPv6
		}
		if family.IsValid() {
			return to, fmt.Errorf("address range %s: a range of the same address family was already given: %s", prefix, family)
		}
		*family = prefix
	}
	return to, to.Check()
}
