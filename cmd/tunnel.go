package cmd

import (
	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/agent/tunnel"
)

// tunnelProcess returns the hidden command that an agent starts if the kernel lacks WireGuard.
func (app *application) tunnelProcess() *cli.Command {
	return app.newCommand(commandSpec{
		name: "tunnel", short: "run the WireGuard tunnel between nodes (started by the agent)", args: "INTERFACE DIR", minArgs: 2, maxArgs: 2, noAgent: true, hidden: true,
		example: "cluster tunnel clt0a1b /var/lib/cluster/tunnel",
		run:     func(c *cmdContext) error { return tunnel.Serve(c.ctx(), c.Args().Get(0), c.Args().Get(1)) },
	})
}
