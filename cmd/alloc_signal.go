// This file implements `cluster alloc signal` and `cluster alloc checks`.

package cmd

import (
	"cmp"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) allocSignal() *cli.Command {
	return app.newCommand(commandSpec{
		name: "signal", short: "send a signal to an allocation's tasks", args: "ID [TASK]", minArgs: 1, maxArgs: 2,
		long: "Without TASK, all running tasks receive the signal. If a task exits as a result, its exit status\n" +
			"determines whether it failed, and its restart policy applies.",
		example: "cluster alloc signal -s SIGHUP 8d3c1f7a\ncluster alloc signal -s USR1 8d3c1f7a web",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "s", Value: "SIGKILL", Usage: "signal `NAME`, with or without the SIG prefix (default: SIGKILL)"},
			&cli.StringFlag{Name: "task", Usage: "signal only task `NAME`"}, verboseFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			a, err := c.findAllocation(client, c.Args().First())
			if err != nil {
				return err
			}
			task := cmp.Or(c.String("task"), c.Args().Get(1))
			if group := a.Group(); task != "" && (group == nil || group.Task(task) == nil) {
				return unknownTaskError(a, task)
			}
			signal := "SIG" + strings.TrimPrefix(strings.ToUpper(strings.TrimSpace(c.String("s"))), "SIG")
			err = client.SignalAllocation(c.ctx(), a.ID, cluster.AllocSignalRequest{Task: task, Signal: signal}, api.Query{Namespace: a.Namespace()})
			if err != nil {
				return err
			}
			recipient := "the tasks of allocation " + termfmt.ID(a.ID, c.Bool("verbose"))
			if task != "" {
				recipient = "task \"" + task + "\" of allocation " + termfmt.ID(a.ID, c.Bool("verbose"))
			}
			c.out.Line("Sent %s to %s", signal, recipient)
			return nil
		},
	})
}

func (app *application) allocChecks() *cli.Command {
	return app.newCommand(commandSpec{
		name: "checks", short: "show an allocation's latest health check results", args: "ID", minArgs: 1, maxArgs: 1,
		example: "cluster alloc checks 8d3c1f7a\ncluster alloc checks -job web", flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag(), byJobFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			id, err := c.resolveAllocOrJob(client, c.Args().First(), "")
			if err != nil {
				return err
			}
			q := api.Query{Namespace: c.lookupNamespace()}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.AllocNodeChecks.URL(id.String()), q)
			}
			checks, err := client.AllocationChecks(c.ctx(), id, q)
			if err != nil {
				return err
			}
			if len(checks) == 0 {
				c.out.Line("Allocation %s has no health check results yet", termfmt.ID(id, c.Bool("verbose")))
				return nil
			}
			c.out.checks(checks)
			return nil
		},
	})
}
