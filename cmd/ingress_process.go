package cmd

import (
	"log/slog"

	"github.com/urfave/cli/v2"

	"github.com/cluster/cluster/agent/ingress"
)

// ingressProcess returns the hidden command with which an agent starts the ingress proxy.
func (app *application) ingressProcess() *cli.Command {
	return app.newCommand(commandSpec{
		name: "ingress-process", short: "run the ingress proxy (started by the agent)", args: "DIR", minArgs: 1, maxArgs: 1, noAgent: true, hidden: true,
		example: "cluster ingress-process /var/lib/cluster/ingress",
		run: func(c *cmdContext) error {
			return ingress.Serve(c.ctx(), ingress.Config{Dir: c.Args().Get(0), Version: app.build.Version, Log: slog.New(slog.NewTextHandler(app.stderr, nil))})
		},
	})
}
