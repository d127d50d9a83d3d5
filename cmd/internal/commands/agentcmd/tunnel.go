package agentcmd

import (
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// TunnelProcess returns the hidden command that an agent starts if the kernel lacks WireGuard.
func TunnelProcess(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "tunnel", Short: "run the WireGuard tunnel between nodes (started by the agent)", Args: "INTERFACE DIR", MinArgs: 2, MaxArgs: 2, NoAgent: true, Hidden: true,
		Example: "cluster tunnel clt0a1b /var/lib/cluster/tunnel",
		Run:     func(c *cli.Context) error { return tunnel.Serve(c.Ctx(), c.Args().Get(0), c.Args().Get(1)) },
	})
}
