// Package deploymentcmd implements `cluster deployment` and `cluster job promote`.
package deploymentcmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster deployment`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("deployment", "monitor and control deployments (rolling updates and canaries)",
		deploymentList(app),
		deploymentStatus(app),
		deploymentPromote(app),
		deploymentFail(app),
		deploymentPause(app),
		deploymentResume(app),
		deploymentHealth(app),
		deploymentUnblock(app),
	)
}
