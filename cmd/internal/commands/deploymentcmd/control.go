// This file implements the commands that promote, fail, pause and resume deployments and set
// allocation health.

package deploymentcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/cli/exitcode"
	"github.com/cluster/cluster/cmd/internal/cli/resolve"
	"github.com/cluster/cluster/cmd/internal/output/display"
	"github.com/cluster/cluster/cmd/internal/output/jobwatch"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/server/api"
)

// deploymentArgs is the argument syntax of the commands that control deployments.
const deploymentArgs = "ID|JOB"

const monitorExitHelp = "\nExit status: 0 success, 1 error, 2 failed, 130 interrupted (the deployment continues)."

// findDeployment resolves the first argument to the latest deployment of the job with that ID, or
// else to the deployment with that ID prefix.
func findDeployment(c *cli.Context, client *api.Client) (*cluster.Deployment, error) {
	input := c.Args().First()
	id, err := cluster.ParseID(strings.ToLower(input))
	if err != nil || id.IsZero() {
		jobs, _, err := client.Jobs(c.Ctx(), api.Query{Prefix: input})
		if err != nil {
			return nil, err
		}
		named := slices.ContainsFunc(jobs, func(j api.JobListStub) bool { return j.ID == input })
		if named || strings.Trim(strings.ToLower(input), "0123456789abcdef-") != "" {
			return findJobDeployment(c, client)
		}
		if id, err = resolve.DeploymentID(c, client, input); err != nil {
			return nil, resolve.WithJobSuggestion(c, client, input, err)
		}
	}
	d, _, err := client.Deployment(c.Ctx(), id, api.Query{Namespace: resolve.LookupNamespace(c)})
	return d, err
}

// findJobDeployment returns the latest deployment of the job in the first argument.
func findJobDeployment(c *cli.Context, client *api.Client) (*cluster.Deployment, error) {
	key, err := resolve.Job(c, client, c.Args().First())
	if err != nil {
		return nil, err
	}
	d, _, err := client.JobDeployment(c.Ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err == nil && d == nil {
		err = cluster.Errorf(cluster.CodeNotFound, "find deployment of job %q: the job has no deployments: only service and system jobs have them, and only if `max_parallel` is not 0", key.ID)
	}
	return d, err
}

// deploymentAction builds a command that finds a deployment and acts on it.
func deploymentAction(app *cli.App, v cli.Spec, find func(*cli.Context, *api.Client) (*cluster.Deployment, error), do func(*cli.Context, *api.Client, *cluster.Deployment) error) *cli.Command {
	v.MinArgs, v.MaxArgs = 1, 1
	v.Flags = append(v.Flags, &cli.BoolFlag{Name: "json", Usage: "print the API response as JSON and do not wait"}, cli.VerboseFlag())
	v.RunWithClient = func(c *cli.Context, client *api.Client) error {
		d, err := find(c, client)
		if err != nil {
			return err
		}
		return do(c, client, d)
	}
	return app.NewCommand(v)
}

func groupFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "group", KeepSpace: true, Usage: "promote only the canaries of `GROUP` (repeatable)"}
}

func deploymentPromote(app *cli.App) *cli.Command {
	return deploymentAction(app, cli.Spec{
		Name: "promote", Short: "promote a deployment's canaries and monitor the rollout", Args: deploymentArgs,
		Long: "All canaries must be healthy. The old allocations are then replaced according to the job's\n" +
			"update block.\n" + monitorExitHelp,
		Example: "cluster deployment promote 9b8c7d6e\ncluster deployment promote web\ncluster deployment promote -group api -detach web",
		Flags:   []cli.Flag{groupFlag(), cli.DetachFlag()},
	}, findDeployment, promote)
}

// JobPromote returns `cluster job promote`.
func JobPromote(app *cli.App) *cli.Command {
	return deploymentAction(app, cli.Spec{
		Name: "promote", Short: "promote the canaries of a job's latest version and monitor the rollout", Args: "ID",
		Long:    "Equivalent to `cluster deployment promote` for the job's latest deployment.\n" + monitorExitHelp,
		Example: "cluster job promote web\ncluster job promote -group api -detach web",
		Flags:   []cli.Flag{groupFlag(), cli.DetachFlag()},
	}, findJobDeployment, promote)
}

func promote(c *cli.Context, client *api.Client, d *cluster.Deployment) error {
	resp, err := client.PromoteDeployment(c.Ctx(), d.ID, c.StringSlice("group"), api.Query{Namespace: d.Namespace})
	if err != nil || c.Bool("json") {
		return printResponse(c, err, resp)
	}
	c.Out.Line("Deployment %q of job %q promoted: version %d replaces the old allocations", termfmt.ID(d.ID, c.Bool("verbose")), d.JobID, d.JobVersion)
	if d.Status == cluster.DeploymentPaused {
		c.Out.Line("The deployment is paused. To continue, run `%s`", deploymentCommand(c, "resume", d))
		return nil
	}
	return monitorDeployment(c, client, d, resp.EvalID)
}

func deploymentFail(app *cli.App) *cli.Command {
	return deploymentAction(app, cli.Spec{
		Name: "fail", Short: "mark a deployment as failed", Args: deploymentArgs,
		Long: "No more allocations are updated. If the update block sets `auto_revert`, the job rolls back to\n" +
			"its latest stable version and the command monitors the rollback.\n\n" +
			"Exit status: 0 success, 1 error, 2 the rollback failed too.",
		Example: "cluster deployment fail 9b8c7d6e\ncluster deployment fail -detach web",
		Flags:   []cli.Flag{cli.DetachFlag()},
	}, findDeployment, func(c *cli.Context, client *api.Client, d *cluster.Deployment) error {
		resp, err := client.FailDeployment(c.Ctx(), d.ID, api.Query{Namespace: d.Namespace})
		if err != nil || c.Bool("json") {
			return printResponse(c, err, resp)
		}
		c.Out.Line("Deployment %q of job %q marked as failed", termfmt.ID(d.ID, c.Bool("verbose")), d.JobID)
		if back := resp.RevertedJobVersion; back != nil && c.Bool("detach") {
			c.Out.Line("Rolling back to version %d automatically", *back)
			return nil
		}
		job, err := deploymentJob(c, client, d)
		if err != nil {
			return err
		}
		s, err := jobwatch.Fetch(c.Ctx(), client, jobwatch.Target{Job: job, FullIDs: c.Bool("verbose")})
		if err != nil {
			return err
		}
		if resp.RevertedJobVersion == nil {
			jobwatch.SuggestRollback(c, c.Ctx(), client, s)
			return nil
		}
		return jobwatch.MonitorRollback(c, c.Ctx(), client, s, exitcode.OK)
	})
}

func deploymentPause(app *cli.App) *cli.Command {
	return deploymentAction(app, cli.Spec{
		Name: "pause", Short: "pause a deployment", Args: deploymentArgs,
		Long: "Updates in progress finish, but no new ones start and no deadline expires until\n" +
			"`cluster deployment resume`.", Example: "cluster deployment pause 9b8c7d6e\ncluster deployment pause web",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "detach", Usage: "accepted for compatibility; the command never waits", Hidden: true}},
	}, findDeployment, func(c *cli.Context, client *api.Client, d *cluster.Deployment) error {
		resp, err := client.PauseDeployment(c.Ctx(), d.ID, true, api.Query{Namespace: d.Namespace})
		if err != nil || c.Bool("json") {
			return printResponse(c, err, resp)
		}
		c.Out.Line("Deployment %q of job %q paused. To continue, run `%s`", termfmt.ID(d.ID, c.Bool("verbose")), d.JobID, deploymentCommand(c, "resume", d))
		return nil
	})
}

func deploymentResume(app *cli.App) *cli.Command {
	return deploymentAction(app, cli.Spec{
		Name: "resume", Short: "resume a paused deployment and monitor it", Args: deploymentArgs,
		Long: "The `progress_deadline` of each group starts over.\n" + monitorExitHelp, Example: "cluster deployment resume 9b8c7d6e\ncluster deployment resume -detach web",
		Flags: []cli.Flag{cli.DetachFlag()},
	}, findDeployment, func(c *cli.Context, client *api.Client, d *cluster.Deployment) error {
		resp, err := client.PauseDeployment(c.Ctx(), d.ID, false, api.Query{Namespace: d.Namespace})
		if err != nil || c.Bool("json") {
			return printResponse(c, err, resp)
		}
		c.Out.Line("Deployment %q of job %q resumed", termfmt.ID(d.ID, c.Bool("verbose")), d.JobID)
		return monitorDeployment(c, client, d, resp.EvalID)
	})
}

func deploymentUnblock(app *cli.App) *cli.Command {
	return deploymentAction(app, cli.Spec{
		Name: "unblock", Short: "unblock a multi-region deployment (for Nomad compatibility)", Args: deploymentArgs,
		Long: "There is only one region, so deployments are never blocked. To continue a paused deployment, use\n" +
			"`cluster deployment resume`.", Example: "cluster deployment unblock 9b8c7d6e",
		Hidden: true, Flags: []cli.Flag{cli.DetachFlag()},
	}, findDeployment, func(c *cli.Context, client *api.Client, d *cluster.Deployment) error {
		resp, err := client.UnblockDeployment(c.Ctx(), d.ID, api.Query{Namespace: d.Namespace})
		return printResponse(c, err, resp)
	})
}

func deploymentHealth(app *cli.App) *cli.Command {
	return deploymentAction(app, cli.Spec{
		Name: "health", Short: "mark a deployment's allocations as healthy or unhealthy", Args: deploymentArgs,
		Long: "Required when the update block sets `health_check = \"manual\"`. Without flags, all running\n" +
			"allocations of unknown health are marked healthy.",
		Example: "cluster deployment health web\ncluster deployment health -healthy 8d3c1f7a -unhealthy 2b4c6d8e web",
		Flags: []cli.Flag{&cli.StringSliceFlag{Name: "healthy", KeepSpace: true, Usage: "mark allocation `ID` as healthy (repeatable)"},
			&cli.StringSliceFlag{Name: "unhealthy", KeepSpace: true, Usage: "mark allocation `ID` as unhealthy (repeatable)"}},
	}, findDeployment, func(c *cli.Context, client *api.Client, d *cluster.Deployment) error {
		byHealth := map[string][]cluster.ID{}
		for _, health := range []string{"healthy", "unhealthy"} {
			for _, input := range c.StringSlice(health) {
				id, err := resolve.AllocID(c, client, input)
				if err != nil {
					return err
				}
				byHealth[health] = append(byHealth[health], id)
			}
		}
		if len(byHealth) == 0 {
			allocs, _, err := client.DeploymentAllocations(c.Ctx(), d.ID, api.Query{Namespace: d.Namespace})
			if err != nil {
				return err
			}
			for _, a := range allocs {
				if a.ClientStatus == cluster.ClientRunning && a.DesiredStatus == cluster.DesiredRun && display.HealthLabel(a) == "-" {
					byHealth["healthy"] = append(byHealth["healthy"], a.ID)
				}
			}
			if len(byHealth) == 0 {
				return cluster.Errorf(cluster.CodeRejected, "set allocation health in deployment %s: no running allocation has unknown health", d.ID.Short())
			}
		}
		resp, err := client.SetDeploymentHealth(c.Ctx(), d.ID, byHealth["healthy"], byHealth["unhealthy"], api.Query{Namespace: d.Namespace})
		if err != nil || c.Bool("json") {
			return printResponse(c, err, resp)
		}
		c.Out.Line("Deployment %q of job %q: marked %d healthy and %d unhealthy", termfmt.ID(d.ID, c.Bool("verbose")), d.JobID, len(byHealth["healthy"]), len(byHealth["unhealthy"]))
		return nil
	})
}

// printResponse returns err if it is not nil, and otherwise prints the API's response.
func printResponse(c *cli.Context, err error, resp any) error {
	if err != nil {
		return err
	}
	return c.PrintStructured(resp)
}

// deploymentCommand returns a `cluster deployment` command line for use in messages.
func deploymentCommand(c *cli.Context, verb string, d *cluster.Deployment) string {
	return fmt.Sprintf("cluster deployment %s %s", verb, d.ID.Short())
}

// deploymentJob returns the job version that the deployment rolls out.
func deploymentJob(c *cli.Context, client *api.Client, d *cluster.Deployment) (*cluster.Job, error) {
	versions, _, err := client.JobVersions(c.Ctx(), d.JobID, api.Query{Namespace: d.Namespace})
	if err != nil {
		return nil, err
	}
	for _, j := range versions {
		if j.Version == d.JobVersion {
			return j, nil
		}
	}
	return nil, cluster.Errorf(cluster.CodeNotFound, "monitor deployment %s: version %d of job %q no longer exists", d.ID.Short(), d.JobVersion, d.JobID)
}

// monitorDeployment monitors a deployment until it finishes. With -detach it only prints the
// evaluation ID.
func monitorDeployment(c *cli.Context, client *api.Client, d *cluster.Deployment, eval cluster.ID) error {
	if c.Bool("detach") {
		c.Out.Line("Evaluation ID: %s", eval)
		return nil
	}
	job, err := deploymentJob(c, client, d)
	if err != nil {
		return err
	}
	return jobwatch.Monitor(c, client, jobwatch.Target{Job: job, EvalID: eval, Until: jobwatch.UntilPlaced, FullIDs: c.Bool("verbose")})
}
