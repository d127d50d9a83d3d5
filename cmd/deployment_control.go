// This file implements the commands that promote, fail, pause and resume deployments and set
// allocation health.

package cmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cmd/internal/exitcode"
	"github.com/cluster/cluster/cmd/internal/monitor"
	"github.com/cluster/cluster/cmd/internal/termfmt"
	"github.com/cluster/cluster/server/api"
	"github.com/urfave/cli/v2"
)

// deploymentArgs is the argument syntax of the commands that control deployments.
const deploymentArgs = "ID|JOB"

const monitorExitHelp = "\nExit status: 0 success, 1 error, 2 failed, 130 interrupted (the deployment continues)."

// findDeployment resolves the first argument to the latest deployment of the job with that ID, or
// else to the deployment with that ID prefix.
func (c *cmdContext) findDeployment(client *api.Client) (*cluster.Deployment, error) {
	input := c.Args().First()
	id, err := cluster.ParseID(strings.ToLower(input))
	if err != nil || id.IsZero() {
		jobs, _, err := client.Jobs(c.ctx(), api.Query{Prefix: input})
		if err != nil {
			return nil, err
		}
		named := slices.ContainsFunc(jobs, func(j api.JobListStub) bool { return j.ID == input })
		if named || strings.Trim(strings.ToLower(input), "0123456789abcdef-") != "" {
			return c.findJobDeployment(client)
		}
		if id, err = c.resolveDeploymentID(client, input); err != nil {
			return nil, c.withJobSuggestion(client, input, err)
		}
	}
	d, _, err := client.Deployment(c.ctx(), id, api.Query{Namespace: c.lookupNamespace()})
	return d, err
}

// findJobDeployment returns the latest deployment of the job in the first argument.
func (c *cmdContext) findJobDeployment(client *api.Client) (*cluster.Deployment, error) {
	key, err := c.resolveJob(client, c.Args().First())
	if err != nil {
		return nil, err
	}
	d, _, err := client.JobDeployment(c.ctx(), key.ID, api.Query{Namespace: key.Namespace})
	if err == nil && d == nil {
		err = cluster.Errorf(cluster.CodeNotFound, "find deployment of job %q: the job has no deployments: only service and system jobs have them, and only if `max_parallel` is not 0", key.ID)
	}
	return d, err
}

// deploymentAction builds a command that finds a deployment and acts on it.
func (app *application) deploymentAction(v commandSpec, find func(*cmdContext, *api.Client) (*cluster.Deployment, error), do func(*cmdContext, *api.Client, *cluster.Deployment) error) *cli.Command {
	v.minArgs, v.maxArgs = 1, 1
	v.flags = append(v.flags, &cli.BoolFlag{Name: "json", Usage: "print the API response as JSON and do not wait"}, verboseFlag())
	v.run = func(c *cmdContext) error {
		client, err := c.client()
		if err != nil {
			return err
		}
		d, err := find(c, client)
		if err != nil {
			return err
		}
		return do(c, client, d)
	}
	return app.newCommand(v)
}

func groupFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "group", KeepSpace: true, Usage: "promote only the canaries of `GROUP` (repeatable)"}
}

func (app *application) deploymentPromote() *cli.Command {
	return app.deploymentAction(commandSpec{
		name: "promote", short: "promote a deployment's canaries and monitor the rollout", args: deploymentArgs,
		long: "All canaries must be healthy. The old allocations are then replaced according to the job's\n" +
			"update block.\n" + monitorExitHelp,
		example: "cluster deployment promote 9b8c7d6e\ncluster deployment promote web\ncluster deployment promote -group api -detach web",
		flags:   []cli.Flag{groupFlag(), detachFlag()},
	}, (*cmdContext).findDeployment, promote)
}

func (app *application) jobPromote() *cli.Command {
	return app.deploymentAction(commandSpec{
		name: "promote", short: "promote the canaries of a job's latest version and monitor the rollout", args: "ID",
		long:    "Equivalent to `cluster deployment promote` for the job's latest deployment.\n" + monitorExitHelp,
		example: "cluster job promote web\ncluster job promote -group api -detach web",
		flags:   []cli.Flag{groupFlag(), detachFlag()},
	}, (*cmdContext).findJobDeployment, promote)
}

func promote(c *cmdContext, client *api.Client, d *cluster.Deployment) error {
	resp, err := client.PromoteDeployment(c.ctx(), d.ID, c.StringSlice("group"), api.Query{Namespace: d.Namespace})
	if err != nil || c.Bool("json") {
		return c.printResponse(err, resp)
	}
	c.out.Line("Deployment %q of job %q promoted: version %d replaces the old allocations", termfmt.ID(d.ID, c.Bool("verbose")), d.JobID, d.JobVersion)
	if d.Status == cluster.DeploymentPaused {
		c.out.Line("The deployment is paused. To continue, run `%s`", c.deploymentCommand("resume", d))
		return nil
	}
	return c.monitorDeployment(client, d, resp.EvalID)
}

func (app *application) deploymentFail() *cli.Command {
	return app.deploymentAction(commandSpec{
		name: "fail", short: "mark a deployment as failed", args: deploymentArgs,
		long: "No more allocations are updated. If the update block sets `auto_revert`, the job rolls back to\n" +
			"its latest stable version and the command monitors the rollback.\n\n" +
			"Exit status: 0 success, 1 error, 2 the rollback failed too.",
		example: "cluster deployment fail 9b8c7d6e\ncluster deployment fail -detach web",
		flags:   []cli.Flag{detachFlag()},
	}, (*cmdContext).findDeployment, func(c *cmdContext, client *api.Client, d *cluster.Deployment) error {
		resp, err := client.FailDeployment(c.ctx(), d.ID, api.Query{Namespace: d.Namespace})
		if err != nil || c.Bool("json") {
			return c.printResponse(err, resp)
		}
		c.out.Line("Deployment %q of job %q marked as failed", termfmt.ID(d.ID, c.Bool("verbose")), d.JobID)
		if back := resp.RevertedJobVersion; back != nil && c.Bool("detach") {
			c.out.Line("Rolling back to version %d automatically", *back)
			return nil
		}
		job, err := c.deploymentJob(client, d)
		if err != nil {
			return err
		}
		s, err := monitor.Fetch(c.ctx(), client, monitor.Target{Job: job, FullIDs: c.Bool("verbose")})
		if err != nil {
			return err
		}
		if resp.RevertedJobVersion == nil {
			c.suggestRollback(c.ctx(), client, s)
			return nil
		}
		return c.monitorRollback(c.ctx(), client, s, exitcode.OK)
	})
}

func (app *application) deploymentPause() *cli.Command {
	return app.deploymentAction(commandSpec{
		name: "pause", short: "pause a deployment", args: deploymentArgs,
		long: "Updates in progress finish, but no new ones start and no deadline expires until\n" +
			"`cluster deployment resume`.", example: "cluster deployment pause 9b8c7d6e\ncluster deployment pause web",
		flags: []cli.Flag{&cli.BoolFlag{Name: "detach", Usage: "accepted for compatibility; the command never waits", Hidden: true}},
	}, (*cmdContext).findDeployment, func(c *cmdContext, client *api.Client, d *cluster.Deployment) error {
		resp, err := client.PauseDeployment(c.ctx(), d.ID, true, api.Query{Namespace: d.Namespace})
		if err != nil || c.Bool("json") {
			return c.printResponse(err, resp)
		}
		c.out.Line("Deployment %q of job %q paused. To continue, run `%s`", termfmt.ID(d.ID, c.Bool("verbose")), d.JobID, c.deploymentCommand("resume", d))
		return nil
	})
}

func (app *application) deploymentResume() *cli.Command {
	return app.deploymentAction(commandSpec{
		name: "resume", short: "resume a paused deployment and monitor it", args: deploymentArgs,
		long: "The `progress_deadline` of each group starts over.\n" + monitorExitHelp, example: "cluster deployment resume 9b8c7d6e\ncluster deployment resume -detach web",
		flags: []cli.Flag{detachFlag()},
	}, (*cmdContext).findDeployment, func(c *cmdContext, client *api.Client, d *cluster.Deployment) error {
		resp, err := client.PauseDeployment(c.ctx(), d.ID, false, api.Query{Namespace: d.Namespace})
		if err != nil || c.Bool("json") {
			return c.printResponse(err, resp)
		}
		c.out.Line("Deployment %q of job %q resumed", termfmt.ID(d.ID, c.Bool("verbose")), d.JobID)
		return c.monitorDeployment(client, d, resp.EvalID)
	})
}

func (app *application) deploymentUnblock() *cli.Command {
	return app.deploymentAction(commandSpec{
		name: "unblock", short: "unblock a multi-region deployment (for Nomad compatibility)", args: deploymentArgs,
		long: "There is only one region, so deployments are never blocked. To continue a paused deployment, use\n" +
			"`cluster deployment resume`.", example: "cluster deployment unblock 9b8c7d6e",
		hidden: true, flags: []cli.Flag{detachFlag()},
	}, (*cmdContext).findDeployment, func(c *cmdContext, client *api.Client, d *cluster.Deployment) error {
		resp, err := client.UnblockDeployment(c.ctx(), d.ID, api.Query{Namespace: d.Namespace})
		return c.printResponse(err, resp)
	})
}

func (app *application) deploymentHealth() *cli.Command {
	return app.deploymentAction(commandSpec{
		name: "health", short: "mark a deployment's allocations as healthy or unhealthy", args: deploymentArgs,
		long: "Required when the update block sets `health_check = \"manual\"`. Without flags, all running\n" +
			"allocations of unknown health are marked healthy.",
		example: "cluster deployment health web\ncluster deployment health -healthy 8d3c1f7a -unhealthy 2b4c6d8e web",
		flags: []cli.Flag{&cli.StringSliceFlag{Name: "healthy", KeepSpace: true, Usage: "mark allocation `ID` as healthy (repeatable)"},
			&cli.StringSliceFlag{Name: "unhealthy", KeepSpace: true, Usage: "mark allocation `ID` as unhealthy (repeatable)"}},
	}, (*cmdContext).findDeployment, func(c *cmdContext, client *api.Client, d *cluster.Deployment) error {
		byHealth := map[string][]cluster.ID{}
		for _, health := range []string{"healthy", "unhealthy"} {
			for _, input := range c.StringSlice(health) {
				id, err := c.resolveAllocID(client, input)
				if err != nil {
					return err
				}
				byHealth[health] = append(byHealth[health], id)
			}
		}
		if len(byHealth) == 0 {
			allocs, _, err := client.DeploymentAllocations(c.ctx(), d.ID, api.Query{Namespace: d.Namespace})
			if err != nil {
				return err
			}
			for _, a := range allocs {
				if a.ClientStatus == cluster.ClientRunning && a.DesiredStatus == cluster.DesiredRun && healthLabel(a) == "-" {
					byHealth["healthy"] = append(byHealth["healthy"], a.ID)
				}
			}
			if len(byHealth) == 0 {
				return cluster.Errorf(cluster.CodeRejected, "set allocation health in deployment %s: no running allocation has unknown health", d.ID.Short())
			}
		}
		resp, err := client.SetDeploymentHealth(c.ctx(), d.ID, byHealth["healthy"], byHealth["unhealthy"], api.Query{Namespace: d.Namespace})
		if err != nil || c.Bool("json") {
			return c.printResponse(err, resp)
		}
		c.out.Line("Deployment %q of job %q: marked %d healthy and %d unhealthy", termfmt.ID(d.ID, c.Bool("verbose")), d.JobID, len(byHealth["healthy"]), len(byHealth["unhealthy"]))
		return nil
	})
}

// printResponse returns err if it is not nil, and otherwise prints the API's response.
func (c *cmdContext) printResponse(err error, resp any) error {
	if err != nil {
		return err
	}
	return c.printStructured(resp)
}

// deploymentCommand returns a `cluster deployment` command line for use in messages.
func (c *cmdContext) deploymentCommand(verb string, d *cluster.Deployment) string {
	return fmt.Sprintf("cluster deployment %s %s", verb, d.ID.Short())
}

// deploymentJob returns the job version that the deployment rolls out.
func (c *cmdContext) deploymentJob(client *api.Client, d *cluster.Deployment) (*cluster.Job, error) {
	versions, _, err := client.JobVersions(c.ctx(), d.JobID, api.Query{Namespace: d.Namespace})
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
func (c *cmdContext) monitorDeployment(client *api.Client, d *cluster.Deployment, eval cluster.ID) error {
	if c.Bool("detach") {
		c.out.Line("Evaluation ID: %s", eval)
		return nil
	}
	job, err := c.deploymentJob(client, d)
	if err != nil {
		return err
	}
	return c.monitorJob(client, monitor.Target{Job: job, EvalID: eval, Until: monitor.UntilPlaced, FullIDs: c.Bool("verbose")})
}
