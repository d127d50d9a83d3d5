// This file implements `cluster node pool`.

package nodecmd

import (
	_ "embed"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/specfile"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

//go:embed pool.hcl
var examplePool string

func nodePool(app *cli.App) *cli.Command {
	return cli.ParentCommand("pool", "manage node pools", nodePoolList(app), nodePoolInfo(app), nodePoolApply(app), nodePoolDelete(app), nodePoolInit(app), nodePoolJobs(app), nodePoolNodes(app))
}

// listFlags returns the pagination and filter flags of list commands.
func listFlags() []cli.Flag {
	return []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), &cli.StringFlag{Name: "filter", Usage: "show only results that match the filter `EXPRESSION`"},
		&cli.IntFlag{Name: "per-page", Usage: "show at most `N` results per page"}, &cli.StringFlag{Name: "page-token", Usage: "start at the page `TOKEN` printed with the previous page"}}
}

func listQuery(c *cli.Context) api.Query {
	return api.Query{Filter: c.String("filter"), PerPage: c.Int("per-page"), NextToken: c.String("page-token")}
}

// printNextPage explains how to get the next page, if there is one.
func printNextPage(c *cli.Context, meta api.Meta) {
	if meta.NextToken != "" {
		c.Out.Line("\nResults have been paginated. To get the next page run the command again with -page-token %s", meta.NextToken)
	}
}

func nodePoolList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list node pools", Example: "cluster node pool list", Flags: listFlags(),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.NodePoolsList.Path, listQuery(c))
			}
			list, meta, err := client.NodePools(c.Ctx(), listQuery(c))
			if err != nil {
				return err
			}
			rows := [][]string{{"Name", "Description"}}
			for _, pool := range list {
				rows = append(rows, []string{pool.Name, pool.Description})
			}
			c.Out.Table(rows)
			printNextPage(c, meta)
			return nil
		},
	})
}

func nodePoolInfo(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "info", Short: "show a node pool", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster node pool info gpu", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			name := c.Args().First()
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.NodePoolRead.URL(name), api.Query{})
			}
			pool, _, err := client.NodePool(c.Ctx(), name, api.Query{})
			if err != nil {
				return err
			}
			c.Out.Pairs([]cli.Pair{{Key: "Name", Value: pool.Name}, {Key: "Description", Value: pool.Description}})
			c.Out.Heading("Metadata")
			var meta []cli.Pair
			for _, key := range slices.Sorted(maps.Keys(pool.Meta)) {
				meta = append(meta, cli.Pair{Key: key, Value: pool.Meta[key]})
			}
			if len(meta) == 0 {
				c.Out.Line("No metadata")
				return nil
			}
			c.Out.Pairs(meta)
			return nil
		},
	})
}

func nodePoolApply(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "apply", Short: "create or update a node pool", Args: "FILE|-", MinArgs: 1, MaxArgs: 1,
		Long:    "The file is HCL or API JSON. A node joins a pool through node_pool in its agent configuration.",
		Example: "cluster node pool apply pool.nomad.hcl", Flags: []cli.Flag{specfile.AsJSONFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			spec, name, err := specfile.Read(c, c.Args().First(), reflect.TypeFor[cluster.NodePool](), new(specfile.NodePoolJSON), "node_pool")
			if err != nil {
				return err
			}
			if err := client.PutNodePool(c.Ctx(), name, spec); err != nil {
				return err
			}
			c.Out.Line("Successfully applied node pool %q!", name)
			return nil
		},
	})
}

func nodePoolDelete(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "delete", Short: "delete a node pool that has no nodes or jobs", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster node pool delete gpu",
		Run: cli.DeleteAction((*api.Client).DeleteNodePool, "Successfully deleted node pool %q!"),
	})
}

func nodePoolInit(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "init", Short: "create an example node pool file", Args: "[FILE]", MaxArgs: 1, NoAgent: true, Example: "cluster node pool init",
		Run: func(c *cli.Context) error {
			return specfile.WriteExample(c, "node pool", "pool.nomad.hcl", examplePool, "node pool apply")
		},
	})
}

func nodePoolJobs(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "jobs", Short: "list the jobs in a node pool", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster node pool jobs gpu", Flags: listFlags(),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			name, q := c.Args().First(), listQuery(c)
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.NodePoolJobs.URL(name), q)
			}
			list, meta, err := client.NodePoolJobs(c.Ctx(), name, q)
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.Out.Line("No jobs")
				return nil
			}
			rows := [][]string{{"ID", "Type", "Priority", "Status", "Submit Date"}}
			for _, j := range list {
				rows = append(rows, []string{j.ID, j.Type, strconv.Itoa(j.Priority), j.Status, c.Out.Timestamp(j.SubmitTime)})
			}
			c.Out.Table(rows)
			printNextPage(c, meta)
			return nil
		},
	})
}

func nodePoolNodes(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "nodes", Short: "list the nodes in a node pool", Args: "NAME", MinArgs: 1, MaxArgs: 1, Example: "cluster node pool nodes gpu", Flags: append(listFlags(), cli.VerboseFlag()),
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			name, q := c.Args().First(), listQuery(c)
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.NodePoolNodes.URL(name), q)
			}
			list, meta, err := client.NodePoolNodes(c.Ctx(), name, q)
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.Out.Line("No nodes")
				return nil
			}
			rows := [][]string{strings.Split("ID|DC|Name|Class|Drain|Eligibility|Status", "|")}
			for _, n := range list {
				rows = append(rows, []string{termfmt.ID(n.ID, c.Bool("verbose")), n.Datacenter, n.Name, n.NodeClass, strconv.FormatBool(n.Drain), n.SchedulingEligibility, n.Status})
			}
			c.Out.Table(rows)
			printNextPage(c, meta)
			return nil
		},
	})
}
