// This file implements `cluster deployment list` and `status`.

package cmd

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/monitor"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

func (app *application) deploymentList() *cli.Command {
	return app.newCommand(commandSpec{
		name: "list", short: "list deployments", example: "cluster deployment list",
		flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag()},
		run: func(c *cmdContext) error {
			client, err := c.client()
			if err != nil {
				return err
			}
			q := api.Query{Reverse: true}
			if c.wantsStructured() {
				return c.printAPIObject(client, api.DeploysList.Path, q)
			}
			list, _, err := client.Deployments(c.ctx(), q)
			if err != nil {
				return err
			}
			c.out.deployments(list, c.Bool("verbose"))
			return nil
		},
	})
}

func (app *application) deploymentStatus() *cli.Command {
	return app.newCommand(commandSpec{
		name: "status", short: "show the status of a deployment", args: deploymentArgs, minArgs: 1, maxArgs: 1,
		long: "Given a job, shows its latest deployment. -monitor follows the deployment until it finishes,\n" +
			"even while it waits for promotion.\n\n" +
			"Exit status with -monitor: 0 successful, 1 error, 2 failed or cancelled.",
		example: "cluster deployment status 9b8c7d6e\ncluster deployment status -monitor web",
		flags: []cli.Flag{jsonFlag(), templateFlag(), verboseFlag(), &cli.BoolFlag{Name: "monitor", Usage: "monitor the deployment until it finishes, showing what each allocation is waiting for"},
			&cli.StringFlag{Name: "wait", Usage: "accepted for compatibility; changes are shown immediately", Hidden: true}},
		run: func(c *cmdContext) error {
			if c.Bool("monitor") && c.wantsStructured() {
				return errors.New("show deployment: -monitor cannot be combined with -json or -t")
			}
			client, err := c.client()
			if err != nil {
				return err
			}
			d, err := c.findDeployment(client)
			if err != nil {
				return err
			}
			if !c.Bool("monitor") {
				return showDeployment(c, client, d.ID)
			}
			job, err := c.deploymentJob(client, d)
			if err != nil {
				return err
			}
			return c.monitorJob(client, monitor.Target{Job: job, Until: monitor.UntilPlaced, FullIDs: c.Bool("verbose"), WaitForPromotion: true})
		},
	})
}

func showDeployment(c *cmdContext, client *api.Client, id cluster.ID) error {
	q := api.Query{Namespace: c.lookupNamespace()}
	if c.wantsStructured() {
		return c.printAPIObject(client, api.DeployRead.URL(id.String()), q)
	}
	d, _, err := client.Deployment(c.ctx(), id, q)
	if err != nil {
		return err
	}
	c.out.deployment(d, c.Bool("verbose"), true)
	return nil
}

// deployment prints a deployment. showJob adds its job ID and version.
func (o *output) deployment(d *cluster.Deployment, verbose, showJob bool) {
	list := []pair{{"ID", termfmt.ID(d.ID, verbose)}}
	if showJob {
		list = append(list, pair{"Job ID", d.JobID}, pair{"Job Version", strconv.FormatUint(d.JobVersion, 10)})
	}
	o.pairs(append(list, pair{"Status", d.Status}, pair{"Description", d.StatusDescription}))
	o.Heading("Deployed")
	o.Table(o.deploymentRows(d))
	switch {
	case d.Status == cluster.DeploymentPaused:
		o.Line("\nTo continue, run `cluster deployment resume %s`", d.ID.Short())
	case d.AwaitsPromotion() && slices.ContainsFunc(slices.Collect(maps.Values(d.TaskGroups)), func(g cluster.DeploymentGroup) bool { return g.AwaitsPromotion() && !g.AutoPromote }):
		o.Line("\nOnce the canaries are healthy, promote them with `cluster deployment promote %s`, or abort with `cluster deployment fail %[1]s`", d.ID.Short())
	}
}

// deploymentRows returns a table of each group's progress, with canary columns if any group has
// canaries.
func (o *output) deploymentRows(d *cluster.Deployment) [][]string {
	hasCanaries := slices.ContainsFunc(slices.Collect(maps.Values(d.TaskGroups)), func(g cluster.DeploymentGroup) bool { return g.DesiredCanaries > 0 })
	rows := [][]string{{"Task Group", "Desired", "Placed", "Healthy", "Unhealthy", "Progress Deadline"}}
	if hasCanaries {
		rows[0] = slices.Insert(rows[0], 1, "Promoted", "Canaries")
	}
	for _, name := range slices.Sorted(maps.Keys(d.TaskGroups)) {
		g := d.TaskGroups[name]
		deadline := "N/A"
		if !g.RequireProgressBy.IsZero() && d.Status != cluster.DeploymentPaused && !(g.AwaitsPromotion() && g.RequireProgressBy.Before(o.Now())) {
			deadline = g.RequireProgressBy.In(o.Now().Location()).Format(time.DateTime)
		}
		row := []string{name, strconv.Itoa(g.DesiredTotal), strconv.Itoa(g.PlacedAllocs),
			strconv.Itoa(g.HealthyAllocs), strconv.Itoa(g.UnhealthyAllocs), deadline}
		switch {
		case hasCanaries && g.DesiredCanaries > 0:
			row = slices.Insert(row, 1, strconv.FormatBool(g.Promoted), strconv.Itoa(g.DesiredCanaries))
		case hasCanaries:
			row = slices.Insert(row, 1, "N/A", "0")
		}
		rows = append(rows, row)
	}
	return rows
}
