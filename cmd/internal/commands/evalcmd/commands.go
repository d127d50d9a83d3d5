// Package evalcmd implements `cluster eval`.
package evalcmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster eval`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("eval", "inspect evaluations and placement failures",
		evalList(app),
		evalStatus(app, "status"),
	)
}

// Shortcuts returns the commands that are also available at the top level.
func Shortcuts(app *cli.App) []*cli.Command {
	return []*cli.Command{evalStatus(app, "eval-status")}
}
