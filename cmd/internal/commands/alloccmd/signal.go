// This file implements `cluster alloc signal` and `cluster alloc checks`.

package alloccmd

import (
	"cmp"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

func allocSignal(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "signal", Short: "send a signal to an allocation's tasks", Args: "ID [TASK]", MinArgs: 1, MaxArgs: 2,
		Long: "Without TASK, all running tasks receive the signal. If a task exits as a result, its exit status\n" +
			"determines whether it failed, and its restart policy applies.",
		Example: "cluster alloc signal -s SIGHUP 8d3c1f7a\ncluster alloc signal -s USR1 8d3c1f7a web",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "s", Value: "SIGKILL", Usage: "signal `NAME`, with or without the SIG prefix (default: SIGKILL)"},
			&cli.StringFlag{Name: "task", Usage: "signal only task `NAME`"}, cli.VerboseFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			a, err := resolve.Allocation(c, client, c.Args().First())
			if err != nil {
				return err
			}
			task := cmp.Or(c.String("task"), c.Args().Get(1))
			if group := a.Group(); task != "" && (group == nil || group.Task(task) == nil) {
				return unknownTaskError(a, task)
			}
			signal := "SIG" + strings.TrimPrefix(strings.ToUpper(strings.TrimSpace(c.String("s"))), "SIG")
			err = client.SignalAllocation(c.Ctx(), a.ID, cluster.AllocSignalRequest{Task: task, Signal: signal}, api.Query{Namespace: a.Namespace()})
			if err != nil {
				return err
			}
			recipient := "the tasks of allocation " + termfmt.ID(a.ID, c.Bool("verbose"))
			if task != "" {
				recipient = "task \"" + task + "\" of allocation " + termfmt.ID(a.ID, c.Bool("verbose"))
			}
			c.Out.Line("Sent %s to %s", signal, recipient)
			return nil
		},
	})
}

func allocChecks(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "checks", Short: "show an allocation's latest health check results", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Example: "cluster alloc checks 8d3c1f7a\ncluster alloc checks -job web", Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag(), byJobFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			id, err := resolveAllocOrJob(c, client, c.Args().First(), "")
			if err != nil {
				return err
			}
			q := api.Query{Namespace: resolve.LookupNamespace(c)}
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.AllocNodeChecks.URL(id.String()), q)
			}
			checks, err := client.AllocationChecks(c.Ctx(), id, q)
			if err != nil {
				return err
			}
			if len(checks) == 0 {
				c.Out.Line("Allocation %s has no health check results yet", termfmt.ID(id, c.Bool("verbose")))
				return nil
			}
			printChecks(c.Out, checks)
			return nil
		},
	})
}
