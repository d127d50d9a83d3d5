// Package jobcmd implements `cluster job`.
package jobcmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster job`. promote is the subcommand of that name.
func Command(app *cli.App, compose Compose, promote *cli.Command) *cli.Command {
	return cli.ParentCommand("job", "run, inspect, update and stop jobs",
		jobRun(app, "run", compose),
		jobPlan(app, "plan", compose),
		jobStatus(app, "status"),
		jobWhy(app),
		app.NewCommand(StopSpec()),
		jobStart(app),
		jobInspect(app, "inspect"),
		jobValidate(app, "validate", compose),
		jobInit(app),
		jobHistory(app),
		jobRevert(app),
		promote,
		cli.ParentCommand("tag", "manage job version tags",
			jobTagApply(app),
			jobTagUnset(app),
		),
		jobScale(app),
		jobScalingEvents(app),
		jobAllocs(app),
		jobDeployments(app),
		jobEval(app),
		jobRestart(app),
		jobRebalance(app),
		jobLogs(app),
		jobAction(app),
		jobDispatch(app),
		cli.ParentCommand("periodic", "manage periodic (cron) jobs",
			jobForce(app),
		),
	)
}

// Shortcuts returns the commands that are also available at the top level.
func Shortcuts(app *cli.App, compose Compose) []*cli.Command {
	return []*cli.Command{
		jobRun(app, "run", compose),
		jobPlan(app, "plan", compose),
		jobInspect(app, "inspect"),
		jobValidate(app, "validate", compose),
	}
}
