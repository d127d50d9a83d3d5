// Package alloccmd implements `cluster alloc` and `cluster port-forward`.
package alloccmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Command returns `cluster alloc`.
func Command(app *cli.App) *cli.Command {
	return cli.ParentCommand("alloc", "inspect allocations, read their logs and run commands in them",
		allocStatus(app, "status"),
		app.NewCommand(LogsSpec()),
		app.NewCommand(ExecSpec()),
		allocFS(app),
		allocSignal(app),
		allocChecks(app),
		allocStop(app),
		allocRestart(app),
	)
}

// Shortcuts returns the commands that are also available at the top level.
func Shortcuts(app *cli.App) []*cli.Command {
	return []*cli.Command{allocStatus(app, "alloc-status")}
}
