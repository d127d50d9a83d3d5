// This file implements `cluster job allocs` and `deployments`.

package jobcmd

import (
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/server/api"
)

func jobAllocs(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "allocs", Short: "list a job's allocations", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Example: "cluster job allocs web\ncluster job allocs -all -json web",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag(),
			&cli.BoolFlag{Name: "all", Usage: "include allocations of an earlier job with the same ID"}},
		RunWithClient: withJob(func(c *cli.Context, client *api.Client, key cluster.JobKey) error {
			q := api.Query{Namespace: key.Namespace}
			if c.WantsStructured() {
				q.Params = map[string][]string{"all": {strconv.FormatBool(c.Bool("all"))}}
				return c.PrintAPIObject(client, api.JobAllocsList.URL(key.ID), q)
			}
			allocs, _, err := client.JobAllocations(c.Ctx(), key.ID, c.Bool("all"), q)
			if err != nil {
				return err
			}
			if len(allocs) == 0 {
				c.Out.Line("No allocations placed")
				return nil
			}
			job, _, err := client.Job(c.Ctx(), key.ID, api.Query{Namespace: key.Namespace})
			if err != nil {
				return err
			}
			failing := display.FetchFailingChecks(c, client, job, allocs)
			display.PrintAllocations(c.Out, allocs, failing, c.Bool("verbose"))
			display.PrintFailingChecks(c.Out, allocs, failing, c.Bool("verbose"))
			return nil
		}),
	})
}

func jobDeployments(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "deployments", Short: "list a job's deployments", Args: "ID", MinArgs: 1, MaxArgs: 1,
		Example: "cluster job deployments web\ncluster job deployments -latest web",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag(),
			&cli.BoolFlag{Name: "latest", Usage: "show only the latest deployment, in detail"},
			&cli.BoolFlag{Name: "all", Usage: "include deployments of an earlier job with the same ID"}},
		RunWithClient: withJob(listJobDeployments),
	})
}

func listJobDeployments(c *cli.Context, client *api.Client, key cluster.JobKey) error {
	q := api.Query{Namespace: key.Namespace}
	switch {
	case c.WantsStructured() && c.Bool("latest"):
		return c.PrintAPIObject(client, api.JobLatestDeploy.URL(key.ID), q)
	case c.Bool("latest"):
		deployment, _, err := client.JobDeployment(c.Ctx(), key.ID, q)
		if err != nil {
			return err
		}
		if deployment == nil {
			c.Out.Line("No deployments found")
			return nil
		}
		display.PrintDeployment(c.Out, deployment, c.Bool("verbose"), true)
		return nil
	}
	q.Params = map[string][]string{"all": {strconv.FormatBool(c.Bool("all"))}}
	if c.WantsStructured() {
		return c.PrintAPIObject(client, api.JobDeploysList.URL(key.ID), q)
	}
	list, _, err := client.JobDeployments(c.Ctx(), key.ID, q)
	if err != nil {
		return err
	}
	display.PrintDeployments(c.Out, list, c.Bool("verbose"))
	return nil
}
