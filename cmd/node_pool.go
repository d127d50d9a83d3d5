// This file implements `cluster node pool`.

package cmd

import (
	_ "embed"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

//go:embed templates/pool.hcl
var examplePool string

func (app *application) nodePool() *cli.Command {
	return parentCommand("pool", "manage node pools", app.nodePoolList(), app.nodePoolInfo(), app.nodePoolApply(), app.nodePoolDelete(), app.nodePoolInit(), app.nodePoolJobs(), app.nodePoolNodes())
}

// listFlags returns the pagination and filter flags of list commands.
func listFlags() []cli.Flag {
	return []cli.Flag{jsonFlag(), templateFlag(), &cli.StringFlag{Name: "filter", Usage: "show only results that match the filter `EXPRESSION`"},
		&cli.IntFlag{Name: "per-page", Usage: "show at most `N` results per page"}, &cli.StringFlag{Name: "page-token", Usage: "start at the page `TOKEN` printed with the previous page"}}
}

func (c *cmdContext) listQuery() api.Query {
	return api.Query{Filter: c.String("filter"), PerPage: c.Int("per-page"), NextToken: c.String("page-token")}
}

// printNextPage explains how to get the next page, if there is one.
func (c *cmdContext) printNextPage(meta api.Meta) {
	if meta.NextToken != "" {
		c.out.Line("\nResults have been paginated. To get the next page run the command again with -page-token %s", meta.NextToken)
	}
}

func (app *application) nodePoolList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list node pools", example: "cluster node pool list", flags: listFlags(),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.NodePoolsList.Path, c.listQuery())
			}
			list, meta, err := client.NodePools(c.ctx(), c.listQuery())
			if err != nil {
				return err
			}
			rows := [][]string{{"Name", "Description"}}
			for _, pool := range list {
				rows = append(rows, []string{pool.Name, pool.Description})
			}
			c.out.Table(rows)
			c.printNextPage(meta)
			return nil
		},
	})
}

func (app *application) nodePoolInfo() *cli.Command {
	return app.newCommand(commandSpec{
		name: "info", short: "show a node pool", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster node pool info gpu", flags: []cli.Flag{jsonFlag(), templateFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			name := c.Args().First()
			if c.wantsStructured() {
				return c.printAPIObject(client, api.NodePoolRead.URL(name), api.Query{})
			}
			pool, _, err := client.NodePool(c.ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			c.out.pairs([]pair{{"Name", pool.Name}, {"Description", pool.Description}})
			c.out.Heading("Metadata")
			var meta []pair
			for _, key := range slices.Sorted(maps.Keys(pool.Meta)) {
				meta = append(meta, pair{key, pool.Meta[key]})
			}
			if len(meta) == 0 {
				c.out.Line("No metadata")
				return nil
			}
			c.out.pairs(meta)
			return nil
		},
	})
}

func (app *application) nodePoolApply() *cli.Command {
	return app.newCommand(commandSpec{
		name: "apply", short: "create or update a node pool", args: "FILE|-", minArgs: 1, maxArgs: 1,
		long:    "The file is HCL or API JSON. A node joins a pool through node_pool in its agent configuration.",
		example: "cluster node pool apply pool.nomad.hcl", flags: []cli.Flag{asJSONFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			spec, name, err := c.readSpec(c.Args().First(), reflect.TypeFor[cluster.NodePool](), new(nodePoolJSON), "node_pool")
			if err != nil {
				return err
			}
			if err := client.PutNodePool(c.ctx(), name, spec); err != nil {
				return err
			}
			c.out.Line("Successfully applied node pool %q!", name)
			return nil
		},
	})
}

func (app *application) nodePoolDelete() *cli.Command {
	return app.newCommand(commandSpec{
		name: "delete", short: "delete a node pool that has no nodes or jobs", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster node pool delete gpu",
		run: deleteAction((*api.Client).DeleteNodePool, "Successfully deleted node pool %q!"),
	})
}

func (app *application) nodePoolInit() *cli.Command {
	return app.newCommand(commandSpec{
		name: "init", short: "create an example node pool file", args: "[FILE]", maxArgs: 1, noAgent: true, example: "cluster node pool init",
		run: func(c *cmdContext) error {
			return c.writeExample("node pool", "pool.nomad.hcl", examplePool, "node pool apply")
		},
	})
}

func (app *application) nodePoolJobs() *cli.Command {
	return app.newCommand(commandSpec{
		name: "jobs", short: "list the jobs in a node pool", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster node pool jobs gpu", flags: listFlags(),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			name, q := c.Args().First(), c.listQuery()
			if c.wantsStructured() {
				return c.printAPIObject(client, api.NodePoolJobs.URL(name), q)
			}
			list, meta, err := client.NodePoolJobs(c.ctx(), name, q)
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.out.Line("No jobs")
				return nil
			}
			rows := [][]string{{"ID", "Type", "Priority", "Status", "Submit Date"}}
			for _, j := range list {
				rows = append(rows, []string{j.ID, j.Type, strconv.Itoa(j.Priority), j.Status, c.out.Timestamp(j.SubmitTime)})
			}
			c.out.Table(rows)
			c.printNextPage(meta)
			return nil
		},
	})
}

func (app *application) nodePoolNodes() *cli.Command {
	return app.newCommand(commandSpec{
		name: "nodes", short: "list the nodes in a node pool", args: "NAME", minArgs: 1, maxArgs: 1, example: "cluster node pool nodes gpu", flags: append(listFlags(), verboseFlag()),
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			name, q := c.Args().First(), c.listQuery()
			if c.wantsStructured() {
				return c.printAPIObject(client, api.NodePoolNodes.URL(name), q)
			}
			list, meta, err := client.NodePoolNodes(c.ctx(), name, q)
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.out.Line("No nodes")
				return nil
			}
			rows := [][]string{strings.Split("ID|DC|Name|Class|Drain|Eligibility|Status", "|")}
			for _, n := range list {
				rows = append(rows, []string{termfmt.ID(n.ID, c.Bool("verbose")), n.Datacenter, n.Name, n.NodeClass, strconv.FormatBool(n.Drain), n.SchedulingEligibility, n.Status})
			}
			c.out.Table(rows)
			c.printNextPage(meta)
			return nil
		},
	})
}
