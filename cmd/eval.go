package cmd

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/cluster/cluster/cluster"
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
				c.out.line("No evaluations found")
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
		rows = append(rows, []string{formatID(e.ID, verbose), strconv.Itoa(e.Priority), e.TriggeredBy, e.JobID, e.Namespace,
			formatID(e.NodeID, verbose), e.Status, failures})
	}
	o.table(rows)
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
		{"ID", formatID(e.ID, verbose)}, {"Create Time", c.out.timestamp(e.CreateTime)}, {"Modify Time", c.out.timestamp(e.ModifyTime)},
		{"Status", e.Status}, {"Status Description", displayEvalDescription(e.StatusDescription)}, {"Type", e.Type}, {"TriggeredBy", e.TriggeredBy},
		{"Job ID", e.JobID}, {"Namespace", e.Namespace}, {"Priority", strconv.Itoa(e.Priority)},
		{"Placement Failures", strconv.FormatBool(len(e.FailedTGAllocs) > 0)},
		{"Previous Eval", formatID(e.PreviousEval, verbose)}, {"Next Eval", formatID(e.NextEval, verbose)},
		{"Blocked Eval", formatID(e.BlockedEval, verbose)},
	})
	if len(e.FailedTGAllocs) > 0 {
		c.out.heading("Failed Placements")
		for _, line := range placementFailures(e) {
			c.out.line("%s", oneLine(line))
		}
	}
	allocs, _, err := client.EvaluationAllocations(c.ctx(), id, api.Query{Namespace: e.Namespace})
	if err != nil {
		return err
	}
	if len(allocs) > 0 {
		c.out.heading("Placed Allocations")
		c.out.allocations(allocs, nil, verbose)
	}
	return nil
}

// placementFailures says group by group what an evaluation could not place and how many nodes lacked what.
func placementFailures(e *cluster.Evaluation) []string {
	var lines []string
	for _, group := range slices.Sorted(maps.Keys(e.FailedTGAllocs)) {
		m := e.FailedTGAllocs[group]
		plural := "s"
		if m.CoalescedFailures == 0 {
			plural = ""
		}
		lines = append(lines, fmt.Sprintf("Task Group %q (failed to place %d allocation%s):", group, m.CoalescedFailures+1, plural))
		for _, reason := range m.Reasons(e.Namespace) {
			lines = append(lines, "  * "+reason)
		}
	}
	return lines
}
