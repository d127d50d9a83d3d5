// Package nodecmd implements `cluster node` and `cluster leave`.
package nodecmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster node`. add and repair are the subcommands of those names.
func Command(app *cli.App, add, repair *cli.Command) *cli.Command {
	return cli.ParentCommand("node", "inspect, drain and manage nodes",
		nodeStatus(app, "status"),
		add,
		repair,
		nodeConfig(app),
		nodeImpact(app),
		nodeDrain(app, "drain"),
		nodeMaintain(app),
		nodeReboot(app),
		nodeEligibility(app),
		nodePool(app),
		nodeAllow(app),
		nodeDisallow(app),
		nodeAllowances(app),
		cli.ParentCommand("meta", "manage node metadata",
			nodeMetaRead(app),
			nodeMetaApply(app),
		),
	)
}

// Shortcuts returns the commands that are also available at the top level.
func Shortcuts(app *cli.App) []*cli.Command {
	return []*cli.Command{nodeStatus(app, "node-status"), nodeDrain(app, "node-drain")}
}
