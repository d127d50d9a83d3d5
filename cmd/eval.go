// This file implements `cluster eval`.

package cmd

import (
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/monitor"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) evalList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list evaluations", example: "cluster eval list\ncluster eval list -job web -status blocked",
		flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag(),
			&cli.StringFlag{Name: "job", Usage: "show only evaluations of job `ID`"},
			&cli.StringFlag{Name: "status", Usage: "show only evaluations with `STATUS`"}},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			q := api.Query{Reverse: true, Params: map[string][]string{}}
			for _, name := range []string{"job", "status"} {
				if v := c.String(name); v != "" {
					q.Params.Set(name, v)
				}
			}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.EvalsList.Path, q)
			}
			list, _, err := client.Evaluations(c.ctx(), q)
			if err != nil {
				return err
			}
			if len(list) == 0 {
				c.out.Line("No evaluations found")
				return nil
			}
			c.out.evaluations(list, c.Bool("verbose"))
			return nil
		},
	})
}

func (o *output) evaluations(list []*cluster.Evaluation, verbose bool) {
	rows := [][]string{{"ID", "Priority", "Triggered By", "Job ID", "Namespace", "Node ID", "Status", "Placement Failures"}}
	for _, e := range list {
		failures := "false"
		if len(e.FailedTGAllocs) > 0 {
			failures = "true"
		}
		if e.Status == cluster.EvalBlocked {
			failures = "N/A - In Progress"
		}
		rows = append(rows, []string{termfmt.ID(e.ID, verbose), strconv.Itoa(e.Priority), e.TriggeredBy, e.JobID, e.Namespace,
			termfmt.ID(e.NodeID, verbose), e.Status, failures})
	}
	o.Table(rows)
}

func (app *application) evalStatus(name string) *cli.Command {
	return app.newCommand(commandSpec{
		name: name, short: "show an evaluation and its placement failures", args: "ID", minArgs: 1, maxArgs: 1,
		example: "cluster eval status 5e1d2c3b", flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			id, err := c.resolveEvalID(client, c.Args().First())
			if err != nil {
				return err
			}
			return showEvaluation(c, client, id)
		},
	})
}

func showEvaluation(c *cmdContext, client *api.Client, id cluster.ID) error {
	q := api.Query{Namespace: c.lookupNamespace()}
	if c.wantsStructured() {
		return c.printAPIObject(client, api.EvalRead.URL(id.String()), q)
	}
	e, _, err := client.Evaluation(c.ctx(), id, q)
	if err != nil {
		return err
	}
	verbose := c.Bool("verbose")
	c.out.pairs([]pair{
		{"ID", termfmt.ID(e.ID, verbose)}, {"Create Time", c.out.Timestamp(e.CreateTime)}, {"Modify Time", c.out.Timestamp(e.ModifyTime)},
		{"Status", e.Status}, {"Status Description", displayEvalDescription(e.StatusDescription)}, {"Type", e.Type}, {"TriggeredBy", e.TriggeredBy},
		{"Job ID", e.JobID}, {"Namespace", e.Namespace}, {"Priority", strconv.Itoa(e.Priority)},
		{"Placement Failures", strconv.FormatBool(len(e.FailedTGAllocs) > 0)},
		{"Previous Eval", termfmt.ID(e.PreviousEval, verbose)}, {"Next Eval", termfmt.ID(e.NextEval, verbose)},
		{"Blocked Eval", termfmt.ID(e.BlockedEval, verbose)},
	})
	if len(e.FailedTGAllocs) > 0 {
		c.out.Heading("Failed Placements")
		for _, line := range monitor.PlacementFailures(e) {
			c.out.Line("%s", termfmt.OneLine(line))
		}
	}
	allocs, _, err := client.EvaluationAllocations(c.ctx(), id, api.Query{Namespace: e.Namespace})
	if err != nil {
		return err
	}
	if len(allocs) > 0 {
		c.out.Heading("Placed Allocations")
		c.out.allocations(allocs, nil, verbose)
	}
	return nil
}
