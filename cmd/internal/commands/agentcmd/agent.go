// This file implements `cluster agent` and `cluster config validate`.

package agentcmd

import (
	"context"
	"errors"

	"github.com/cluster/cluster/agent"
	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/cmd/internal/cli"
)

// RunFunc runs an agent until it exits, as [agent.Run] does. It handles the process's signals.
type RunFunc func(context.Context, agent.Start) error

// Command returns `cluster agent`. args is the full command line, which the agent passes on.
func Command(app *cli.App, args []string, run RunFunc) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "agent", Short: "run an agent in the foreground", NoAgent: true,
		Long: "Every setting has a default. Configuration files (-config) override the defaults, and flags\n" +
			"override the files.\n\n" +
			"Interrupting the agent leaves its tasks running, and the next agent reattaches to them. With\n" +
			"-dev, the tasks stop too. A second interrupt exits immediately.\n\n" +
			"A join token on the command line is briefly visible to other users of the host. To keep it\n" +
			"secret, pass it on standard input, as @FILE or in CLUSTER_JOIN. It is needed only on the first\n" +
			"start.",
		Example: "cluster agent -dev\ncluster agent -bootstrap -data-dir /var/lib/cluster -config /etc/cluster.d\n" +
			"cluster agent -check -config /etc/cluster.d\n" +
			"cluster agent -join - < token\ncluster agent -join @/etc/cluster/token",
		Flags: agentFlags(),
		Run: func(c *cli.Context) error {
			settings, warnings, err := parseAgentFlags(c.Context, app.Drivers)
			start := agent.Start{Config: settings, Version: app.Version, Warnings: warnings, Args: args, Check: c.Bool("check"), Supervisor: c.Bool("supervisor"),
				Stdout: app.Stdout, Stderr: app.Stderr}
			if err == nil {
				start.Join, err = joinSource(c, &settings)
			}
			if err != nil {
				for _, w := range warnings {
					c.Out.Warn("%s", w)
				}
				if start.Check {
					return &cli.ExitStatus{Status: agent.CheckStatus, Cause: err}
				}
				return err
			}
			return withExitStatus(run(context.WithoutCancel(c.Ctx()), start))
		},
	})
}

// withExitStatus passes on the exit status that the agent has chosen, if any.
func withExitStatus(err error) error {
	exit, ok := errors.AsType[*agent.ExitStatus](err)
	switch {
	case !ok:
		return err
	case exit.Cause == nil:
		return &cli.ExitStatus{Status: exit.Status}
	}
	return &cli.ExitStatus{Status: exit.Status, Cause: err}
}

func configValidate(app *cli.App) *cli.Command {
	return app.NewCommand(cli.Spec{
		Name: "validate", Short: "validate agent configuration files", Args: "FILE|DIR…", MinArgs: 1, MaxArgs: -1, NoAgent: true,
		Example: "cluster config validate /etc/cluster.d",
		Run: func(c *cli.Context) error {
			settings := config.Default(false, app.Getenv)
			settings.Drivers = app.Drivers
			warnings, err := settings.Load(c.Args().Slice())
			for _, w := range warnings {
				c.Out.Warn("%s", w)
			}
			if err == nil {
				err = settings.Finish()
			}
			if err != nil {
				return err
			}
			c.Out.Line("Configuration is valid")
			return nil
		},
	})
}
