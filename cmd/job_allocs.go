// This file implements `cluster job allocs` and `deployments`.

package cmd

import (
	"strconv"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) jobAllocs() *cli.Command {
	return app.newCommand(commandSpec{
		name: "allocs", short: "list a job's allocations", args: "ID", minArgs: 1, maxArgs: 1,
		example: "cluster job allocs web\ncluster job allocs -all -json web",
		flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag(),
			&cli.BoolFlag{Name: "all", Usage: "include allocations of an earlier job with the same ID"}},
		run: func(c *cmdContext) error {
			client, key, err := c.jobFromArg()
			if err != nil {
				return err
			}
			q := api.Query{Namespace: key.Namespace}
			if c.wantsStructured() {
				q.Params = map[string][]string{"all": {strconv.FormatBool(c.Bool("all"))}}
				return c.printAPIObject(client, api.JobAllocsList.URL(key.ID), q)
			}
			allocs, _, err := client.JobAllocations(c.ctx(), key.ID, c.Bool("all"), q)
			if err != nil {
				return err
			}
			if len(allocs) == 0 {
				c.out.Line("No allocations placed")
				return nil
			}
			job, _, err := client.Job(c.ctx(), key.ID, api.Query{Namespace: key.Namespace})
			if err != nil {
				return err
			}
			failing := c.fetchFailingChecks(client, job, allocs)
			c.out.allocations(allocs, failing, c.Bool("verbose"))
			c.out.failingChecks(allocs, failing, c.Bool("verbose"))
			return nil
		},
	})
}

func (app *application) jobDeployments() *cli.Command {
	return app.newCommand(commandSpec{
		name: "deployments", short: "list a job's deployments", args: "ID", minArgs: 1, maxArgs: 1,
		example: "cluster job deployments web\ncluster job deployments -latest web",
		flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag(),
			&cli.BoolFlag{Name: "latest", Usage: "show only the latest deployment, in detail"},
			&cli.BoolFlag{Name: "all", Usage: "include deployments of an earlier job with the same ID"}},
		run: listJobDeployments,
	})
}

func listJobDeployments(c *cmdContext) error {
	client, key, err := c.jobFromArg()
	if err != nil {
		return err
	}
	q := api.Query{Namespace: key.Namespace}
	switch {
	case c.wantsStructured() && c.Bool("latest"):
		return c.printAPIObject(client, api.JobLatestDeploy.URL(key.ID), q)
	case c.Bool("latest"):
		deployment, _, err := client.JobDeployment(c.ctx(), key.ID, q)
		if err != nil {
			return err
		}
		if deployment == nil {
			c.out.Line("No deployments found")
			return nil
		}
		c.out.deployment(deployment, c.Bool("verbose"), true)
		return nil
	}
	q.Params = map[string][]string{"all": {strconv.FormatBool(c.Bool("all"))}}
	if c.wantsStructured() {
		return c.printAPIObject(client, api.JobDeploysList.URL(key.ID), q)
	}
	list, _, err := client.JobDeployments(c.ctx(), key.ID, q)
	if err != nil {
		return err
	}
	c.out.deployments(list, c.Bool("verbose"))
	return nil
}

func (o *output) deployments(list []*cluster.Deployment, verbose bool) {
	if len(list) == 0 {
		o.Line("No deployments found")
		return
	}
	rows := [][]string{{"ID", "Job ID", "Job Version", "Status", "Description"}}
	for _, d := range list {
		rows = append(rows, []string{termfmt.ID(d.ID, verbose), d.JobID, strconv.FormatUint(d.JobVersion, 10), d.Status, d.StatusDescription})
	}
	o.Table(rows)
}
