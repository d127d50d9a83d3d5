// This file implements `cluster namespace`.

package namespacecmd

import (
	"cmp"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func namespaceApply(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "apply", Short: "create or update a namespace and its limits", Args: "NAME|FILE|-", MinArgs: 1, MaxArgs: 1,
		Long: "With a NAME, only the settings given as flags change. With a file, in HCL or API JSON, the whole\n" +
			"namespace is replaced.\n\n" +
			"Limits apply to the resources that jobs request. Jobs that exceed a new limit keep running but\n" +
			"cannot grow. 0 removes a limit, and an empty list allows everything.",
		Example: "cluster namespace apply -cpu 4000 -memory 8192 -instances 50 shop\ncluster namespace apply -drivers docker -pools default,gpu shop\ncluster namespace apply shop.hcl",
		Flags: append(limitFlags("the namespace's jobs"),
			&cli.StringFlag{Name: "description", Usage: "description `TEXT` of the namespace"},
			&cli.StringFlag{Name: "quota", Usage: "attach the shared quota `NAME` (see cluster quota apply)"},
			&cli.StringFlag{Name: "drivers", Usage: "comma-separated list of allowed task `DRIVERS`"},
			&cli.StringFlag{Name: "network-modes", Usage: "allowed network `MODES`, such as bridge"},
			&cli.StringFlag{Name: "pools", Usage: "allowed node `POOLS`; the first is the default"},
			specfile.AsJSONFlag()),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if arg := c.Args().First(); specfile.IsFile(arg) {
				return applyNamespaceFile(c, client, arg)
			}
			return applyNamespace(c, client, c.Args().First())
		},
	})
}

func applyNamespaceFile(c *cli.Context, client *api.Client, file string) error {
	if err := c.RejectFlags("set it in the file", "cpu", "memory", "disk", "instances", "volumes", "description", "quota", "drivers", "network-modes", "pools"); err != nil {
		return err
	}
	spec, name, err := specfile.Read(c, file, reflect.TypeFor[cluster.Namespace](), new(specfile.NamespaceJSON), "namespace")
	if err != nil {
		return err
	}
	warnings, err := client.PutNamespace(c.Ctx(), name, spec)
	if err != nil {
		return err
	}
	specfile.PrintWarnings(c, warnings)
	c.Out.Line("Successfully applied namespace %q!", name)
	return nil
}

// applyNamespace updates a namespace from the flags. Limits are stored in a quota with the
// namespace's name.
func applyNamespace(c *cli.Context, client *api.Client, name string) error {
	ns, _, err := client.Namespace(c.Ctx(), name, api.Query{})
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		ns, err = &cluster.Namespace{Name: name}, nil
	}
	if err != nil {
		return err
	}
	cli.ApplyFlag(c, "description", &ns.Description, c.String("description"))
	cli.ApplyFlag(c, "quota", &ns.Quota, c.String("quota"))
	if hasLimitFlags(c) {
		if ns.Quota != "" && ns.Quota != name {
			return fmt.Errorf("set limits of namespace %q: it uses quota %q, which may be shared: change that quota with `cluster quota apply`, or give the namespace its own with -quota %[1]s", name, ns.Quota)
		}
		if _, err := applyQuota(c, client, name, "Quota of namespace "+name); err != nil {
			return err
		}
		ns.Quota = name
	}
	if ns.Capabilities == nil {
		ns.Capabilities = new(cluster.NamespaceCapabilities)
	}
	if c.IsSet("drivers") {
		ns.Capabilities.EnabledTaskDrivers, ns.Capabilities.DisabledTaskDrivers = splitList(c.String("drivers")), nil
	}
	if c.IsSet("network-modes") {
		ns.Capabilities.EnabledNetworkModes, ns.Capabilities.DisabledNetworkModes = splitList(c.String("network-modes")), nil
	}
	if c.IsSet("pools") {
		ns.NodePoolConfiguration = nil
		if pools := splitList(c.String("pools")); len(pools) > 0 {
			ns.NodePoolConfiguration = &cluster.NamespaceNodePools{Default: pools[0], Allowed: pools}
		}
	}
	warnings, err := client.PutNamespace(c.Ctx(), name, ns)
	if err != nil {
		return err
	}
	specfile.PrintWarnings(c, warnings)
	c.Out.Line("Successfully applied namespace %q!", name)
	return nil
}

// splitList splits a list at commas and spaces.
func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

func namespaceList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list namespaces", Example: "cluster namespace list", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		Run: cli.ListAction(api.NamespacesList.Path, "No namespaces found", (*api.Client).Namespaces, []string{"Name", "Description"}, func(n cluster.Namespace) []string {
			return []string{n.Name, n.Description}
		}),
	})
}

func namespaceInspect(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "inspect", Short: "print a namespace as JSON", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster namespace inspect shop", Flags: []cli.Flag{cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			return c.PrintAPIObject(client, api.NamespaceRead.URL(c.Args().First()), api.Query{})
		},
	})
}

func namespaceDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete a namespace whose jobs have all stopped", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster namespace delete shop",
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			name := c.Args().First()
			ns, _, err := client.Namespace(c.Ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			if err := client.DeleteNamespace(c.Ctx(), name); err != nil {
				return err
			}
			c.Out.Line("Successfully deleted namespace %q!", name)
			if ns.Quota != name { // delete only the quota that `namespace apply` created
				return nil
			}
			if err := client.DeleteQuota(c.Ctx(), name); err != nil && cluster.CodeOf(err) != cluster.CodeRejected { // rejected if other namespaces use it
				c.Out.Warn("cannot delete the namespace's quota: %v", err)
			}
			return nil
		},
	})
}

func namespaceStatus(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "status", Short: "show a namespace's restrictions, limits and usage", Args: "NAME", MinArgs: 1, MaxArgs: 1,
		Example: "cluster namespace status shop", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			name := c.Args().First()
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.NamespaceUse.URL(name), api.Query{})
			}
			n, _, err := client.NamespaceUsage(c.Ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			c.Out.Pairs(append([]cli.Pair{{Key: "Name", Value: n.Name}, {Key: "Description", Value: n.Description}, {Key: "Quota", Value: n.Quota}}, namespaceRestrictions(n)...))
			c.Out.Heading("Resources")
			c.Out.Table(usageRows(n))
			if len(n.Broken) > 0 {
				c.Out.Heading("Violations")
				for _, text := range n.Broken {
					c.Out.Line("%s", termfmt.OneLine(text))
				}
			}
			return nil
		},
	})
}

// namespaceRestrictions returns the drivers, network modes and node pools that a namespace allows
// and denies.
func namespaceRestrictions(n *api.NamespaceUsage) []cli.Pair {
	var all []cli.Pair
	add := func(key string, enabled, disabled []string) {
		if len(enabled) > 0 {
			all = append(all, cli.Pair{Key: key, Value: strings.Join(enabled, ", ")})
		}
		if len(disabled) > 0 {
			all = append(all, cli.Pair{Key: "Denied " + key, Value: strings.Join(disabled, ", ")})
		}
	}
	if r := n.Capabilities; r != nil {
		add("Drivers", r.EnabledTaskDrivers, r.DisabledTaskDrivers)
		add("Network Modes", r.EnabledNetworkModes, r.DisabledNetworkModes)
	}
	if r := n.NodePoolConfiguration; r != nil {
		pool := cmp.Or(r.Default, cluster.DefaultNodePool)
		all = append(all, cli.Pair{Key: "Default Pool", Value: pool})
		if r.Allowed != nil && len(r.Allowed) == 0 {
			all = append(all, cli.Pair{Key: "Node Pools", Value: pool})
		}
		add("Node Pools", r.Allowed, r.Denied)
	}
	return all
}

// usageRows returns a table of a namespace's usage. If its quota is shared, a column shows the
// total.
func usageRows(n *api.NamespaceUsage) [][]string {
	shared := false
	for _, s := range n.Resources {
		shared = shared || s.Total != s.Used
	}
	rows := [][]string{{"Resource", "Used", "Limit", "Available"}}
	if shared {
		rows[0] = []string{"Resource", "Used", "Quota Used", "Limit", "Available"}
	}
	for _, s := range n.Resources {
		amount := func(n *int) string {
			if n == nil {
				return "-"
			}
			return strings.TrimSpace(strconv.Itoa(*n) + " " + s.Unit)
		}
		row := []string{display.QuotaResource(s.Name), amount(&s.Used)}
		if shared {
			row = append(row, amount(&s.Total))
		}
		rows = append(rows, append(row, amount(s.Limit), amount(s.Left)))
	}
	return rows
}
