package agentcmd

import (
	"log/slog"

	"github.com/cluster/cluster/agent/ingress"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// IngressProcess returns the hidden command with which an agent starts the ingress proxy.
func IngressProcess(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "ingress-process", Short: "run the ingress proxy (started by the agent)", Args: "DIR", MinArgs: 1, MaxArgs: 1, NoAgent: true, Hidden: true,
		Example: "cluster ingress-process /var/lib/cluster/ingress",
		Run: func(c *cli.Context) error {
			return ingress.Serve(c.Ctx(), ingress.Config{Dir: c.Args().Get(0), Version: app.Version, Log: slog.New(slog.NewTextHandler(app.Stderr, nil))})
		},
	})
}
