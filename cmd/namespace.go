// This file implements `cluster namespace`.

package cmd

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) namespaceApply() *cli.Command {
	return app.newCommand(commandSpec{
		name: "apply", short: "create or update a namespace and its limits", args: "NAME|FILE|-", minArgs: 1, maxArgs: 1,
		long: "With a NAME, only the settings given as flags change. With a file, in HCL or API JSON, the whole\n" +
			"namespace is replaced.\n\n" +
			"Limits apply to the resources that jobs request. Jobs that exceed a new limit keep running but\n" +
			"cannot grow. 0 removes a limit, and an empty list allows everything.",
		example: "cluster namespace apply -cpu 4000 -memory 8192 -instances 50 shop\ncluster namespace apply -drivers docker -pools default,gpu shop\ncluster namespace apply shop.hcl",
		flags: append(limitFlags("the namespace's jobs"),
			&cli.StringFlag{Name: "description", Usage: "description `TEXT` of the namespace"},
			&cli.StringFlag{Name: "quota", Usage: "attach the shared quota `NAME` (see cluster quota apply)"},
			&cli.StringFlag{Name: "drivers", Usage: "comma-separated list of allowed task `DRIVERS`"},
			&cli.StringFlag{Name: "network-modes", Usage: "allowed network `MODES`, such as bridge"},
			&cli.StringFlag{Name: "pools", Usage: "allowed node `POOLS`; the first is the default"},
			asJSONFlag()),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if arg := c.Args().First(); isFile(arg) {
				return c.applyNamespaceFile(client, arg)
			}
			return c.applyNamespace(client, c.Args().First())
		},
	})
}

func (c *cmdContext) applyNamespaceFile(client *api.Client, file string) error {
	if err := c.rejectFlags("set it in the file", "cpu", "memory", "disk", "instances", "description", "quota", "drivers", "network-modes", "pools"); err != nil {
		return err
	}
	spec, name, err := c.readSpec(file, reflect.TypeFor[cluster.Namespace](), new(namespaceJSON), "namespace")
	if err != nil {
		return err
	}
	warnings, err := client.PutNamespace(c.ctx(), name, spec)
	if err != nil {
		return err
	}
	c.printWarnings(warnings)
	c.out.Line("Successfully applied namespace %q!", name)
	return nil
}

// applyNamespace updates a namespace from the flags. Limits are stored in a quota with the
// namespace's name.
func (c *cmdContext) applyNamespace(client *api.Client, name string) error {
	ns, _, err := client.Namespace(c.ctx(), name, api.Query{})
	if cluster.CodeOf(err) == cluster.CodeNotFound {
		ns, err = &cluster.Namespace{Name: name}, nil
	}
	if err != nil {
		return err
	}
	if c.IsSet("description") {
		ns.Description = c.String("description")
	}
	if c.IsSet("quota") {
		ns.Quota = c.String("quota")
	}
	if c.hasLimitFlags() {
		if ns.Quota != "" && ns.Quota != name {
			return fmt.Errorf("set limits of namespace %q: it uses quota %q, which may be shared: change that quota with `cluster quota apply`, or give the namespace its own with -quota %[1]s", name, ns.Quota)
		}
		if _, err := c.applyQuota(client, name, "Quota of namespace "+name); err != nil {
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
	warnings, err := client.PutNamespace(c.ctx(), name, ns)
	if err != nil {
		return err
	}
	c.printWarnings(warnings)
	c.out.Line("Successfully applied namespace %q!", name)
	return nil
}

// rejectFlags fails if any of the flags is set together with a file.
func (c *cmdContext) rejectFlags(instead string, names ...string) error {
	for _, name := range names {
		if c.IsSet(name) {
			return fmt.Errorf("read flag -%s: cannot be combined with a file: %s", name, instead)
		}
	}
	return nil
}

// splitList splits a list at commas and spaces.
func splitList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
}

func (app *application) namespaceList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list namespaces", example: "cluster namespace list", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: listAction(api.NamespacesList.Path, "No namespaces found", (*api.Client).Namespaces, []string{"Name", "Description"}, func(n cluster.Namespace) []string {
			return []string{n.Name, n.Description}
		}),
	})
}

func (app *application) namespaceInspect() *cli.Command {
	return app.newCommand(commandSpec{
		name: "inspect", short: "print a namespace as JSON", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster namespace inspect shop", flags: []cli.Flag{templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			return c.printAPIObject(client, api.NamespaceRead.URL(c.Args().First()), api.Query{})
		},
	})
}

func (app *application) namespaceDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "delete a namespace whose jobs have all stopped", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster namespace delete shop",
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			name := c.Args().First()
			ns, _, err := client.Namespace(c.ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			if err := client.DeleteNamespace(c.ctx(), name); err != nil {
				return err
			}
			c.out.Line("Successfully deleted namespace %q!", name)
			if ns.Quota != name { // delete only the quota that `namespace apply` created
				return nil
			}
			if err := client.DeleteQuota(c.ctx(), name); err != nil && cluster.CodeOf(err) != cluster.CodeRejected { // rejected if other namespaces use it
				c.out.Warn("cannot delete the namespace's quota: %v", err)
			}
			return nil
		},
	})
}

func (app *application) namespaceStatus() *cli.Command {
	return app.newCommand(commandSpec{
		name: "status", short: "show a namespace's restrictions, limits and usage", args: "NAME", minArgs: 1, maxArgs: 1,
		example: "cluster namespace status shop", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			name := c.Args().First()
			if c.wantsStructured() {
				return c.printAPIObject(client, api.NamespaceUse.URL(name), api.Query{})
			}
			n, _, err := client.NamespaceUsage(c.ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			c.out.pairs(append([]pair{{"Name", n.Name}, {"Description", n.Description}, {"Quota", n.Quota}}, namespaceRestrictions(n)...))
			c.out.Heading("Resources")
			c.out.Table(usageRows(n))
			if len(n.Broken) > 0 {
				c.out.Heading("Violations")
				for _, text := range n.Broken {
					c.out.Line("%s", termfmt.OneLine(text))
				}
			}
			return nil
		},
	})
}

// namespaceRestrictions returns the drivers, network modes and node pools that a namespace allows
// and denies.
func namespaceRestrictions(n *api.NamespaceUsage) []pair {
	var all []pair
	add := func(key string, enabled, disabled []string) {
		if len(enabled) > 0 {
			all = append(all, pair{key, strings.Join(enabled, ", ")})
		}
		if len(disabled) > 0 {
			all = append(all, pair{"Denied " + key, strings.Join(disabled, ", ")})
		}
	}
	if r := n.Capabilities; r != nil {
		add("Drivers", r.EnabledTaskDrivers, r.DisabledTaskDrivers)
		add("Network Modes", r.EnabledNetworkModes, r.DisabledNetworkModes)
	}
	if r := n.NodePoolConfiguration; r != nil {
		pool := r.Default
		if pool == "" {
			pool = cluster.DefaultNodePool
		}
		all = append(all, pair{"Default Pool", pool})
		if r.Allowed != nil && len(r.Allowed) == 0 {
			all = append(all, pair{"Node Pools", pool})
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
		row := []string{displayResource(s.Name), amount(&s.Used)}
		if shared {
			row = append(row, amount(&s.Total))
		}
		rows = append(rows, append(row, amount(s.Limit), amount(s.Left)))
	}
	return rows
}
