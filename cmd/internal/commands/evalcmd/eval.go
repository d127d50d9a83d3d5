// This file implements `cluster eval`.

package evalcmd

import (
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func evalList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list evaluations", Example: "cluster eval list\ncluster eval list -job web -status blocked",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag(),
			&cli.StringFlag{Name: "job", Usage: "show only evaluations of job `ID`"},
			&cli.StringFlag{Name: "status", Usage: "show only evaluations with `STATUS`"}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			q := api.Query{Reverse: true, Params: map[string][]string{}}
			for _, name := range []string{"job", "status"} {
				if v := c.String(name); v != "" {
					q.Params.Set(name, v)
				}
			}
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.EvalsList.Path, q)
			}
			list, _, err := client.Evaluations(c.Ctx(), q)
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.Out.Line("No evaluations found")
				return nil
			}
			display.PrintEvaluations(c.Out, list, c.Bool("verbose"))
			return nil
		},
	})
}

func evalStatus(app *cli.App, name string) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: name, Short: "show an evaluation and its placement failures", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Example: "cluster eval status 5e1d2c3b", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			id, err := resolve.EvalID(c, client, c.Args().First())
			if err != nil {
				return err
			}
			return Show(c, client, id)
		},
	})
}

// Show prints the status of an evaluation.
func Show(c *cli.Context, client *api.Client, id cluster.ID) error {
	q := api.Query{Namespace: resolve.LookupNamespace(c)}
	if c.WantsStructured() {
		return c.PrintAPIObject(client, api.EvalRead.URL(id.String()), q)
	}
	e, _, err := client.Evaluation(c.Ctx(), id, q)
	if err != nil {
		return err
	}
	verbose := c.Bool("verbose")
	c.Out.Pairs([]cli.Pair{
		{Key: "ID", Value: termfmt.ID(e.ID, verbose)}, {Key: "Create Time", Value: c.Out.Timestamp(e.CreateTime)}, {Key: "Modify Time", Value: c.Out.Timestamp(e.ModifyTime)},
		{Key: "Status", Value: e.Status}, {Key: "Status Description", Value: display.EvalDescription(e)}, {Key: "Type", Value: e.Type}, {Key: "TriggeredBy", Value: e.TriggeredBy},
		{Key: "Job ID", Value: e.JobID}, {Key: "Namespace", Value: e.Namespace}, {Key: "Priority", Value: strconv.Itoa(e.Priority)},
		{Key: "Placement Failures", Value: strconv.FormatBool(len(e.FailedTGAllocs) > 0)},
		{Key: "Previous Eval", Value: termfmt.ID(e.PreviousEval, verbose)}, {Key: "Next Eval", Value: termfmt.ID(e.NextEval, verbose)},
		{Key: "Blocked Eval", Value: termfmt.ID(e.BlockedEval, verbose)},
	})
	if len(e.FailedTGAllocs) > 0 {
		c.Out.Heading("Failed Placements")
		for _, line := range jobwatch.PlacementFailures(e) {
			c.Out.Line("%s", termfmt.OneLine(line))
		}
	}
	allocs, _, err := client.EvaluationAllocations(c.Ctx(), id, api.Query{Namespace: e.Namespace})
	if err != nil {
		return err
	}
	if len(allocs) > 0 {
		c.Out.Heading("Placed Allocations")
		display.PrintAllocations(c.Out, allocs, nil, verbose)
	}
	return nil
}
