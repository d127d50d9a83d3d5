// This file implements `cluster deployment list` and `status`.

package deploymentcmd

import (
	"errors"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/server/api"
)

func deploymentList(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "list", Short: "list deployments", Example: "cluster deployment list",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag()},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			q := api.Query{Reverse: true}
			if c.WantsStructured() {
				return c.PrintAPIObject(client, api.DeploysList.Path, q)
			}
			list, _, err := client.Deployments(c.Ctx(), q)
			if err != nil {
				return err
			}
			display.PrintDeployments(c.Out, list, c.Bool("verbose"))
			return nil
		},
	})
}

func deploymentStatus(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "status", Short: "show the status of a deployment", Args: deploymentArgs, MinArgs: 1, MaxArgs: 1,
		Long: "Given a job, shows its latest deployment. -monitor follows the deployment until it finishes,\n" +
			"even while it waits for promotion.\n\n" +
			"Exit status with -monitor: 0 successful, 1 error, 2 failed or cancelled.",
		Example: "cluster deployment status 9b8c7d6e\ncluster deployment status -monitor web",
		Flags: []cli.Flag{cli.JSONFlag(), cli.TemplateFlag(), cli.VerboseFlag(), &cli.BoolFlag{Name: "monitor", Usage: "monitor the deployment until it finishes, showing what each allocation is waiting for"},
			&cli.StringFlag{Name: "wait", Usage: "accepted for compatibility; changes are shown immediately", Hidden: true}},
		RunWithClient: func(c *cli.Context, client *api.Client) error {
			if c.Bool("monitor") && c.WantsStructured() {
				return errors.New("show deployment: -monitor cannot be combined with -json or -t")
			}
			d, err := findDeployment(c, client)
			if err != nil {
				return err
			}
			if !c.Bool("monitor") {
				return Show(c, client, d.ID)
			}
			job, err := deploymentJob(c, client, d)
			if err != nil {
				return err
			}
			return jobwatch.Monitor(c, client, jobwatch.Target{Job: job, Until: jobwatch.UntilPlaced, FullIDs: c.Bool("verbose"), WaitForPromotion: true})
		},
	})
}

// Show prints the status of a deployment.
func Show(c *cli.Context, client *api.Client, id cluster.ID) error {
	q := api.Query{Namespace: resolve.LookupNamespace(c)}
	if c.WantsStructured() {
		return c.PrintAPIObject(client, api.DeployRead.URL(id.String()), q)
	}
	d, _, err := client.Deployment(c.Ctx(), id, q)
	if err != nil {
		return err
	}
	display.PrintDeployment(c.Out, d, c.Bool("verbose"), true)
	return nil
}
