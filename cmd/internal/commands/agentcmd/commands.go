// Package agentcmd implements `cluster agent`, `cluster config`, and the hidden commands that an
// agent runs as separate processes.
package agentcmd

import "github.com/cluster/cluster/cmd/internal/cli"

// Config returns `cluster config`.
func Config(app *cli.App) *cli.Command {
	return cli.ParentCommand("config", "validate agent configuration",
		configValidate(app),
	)
}
